//! `crabcache export`: Redis and Valkey load its files, and it names what they cannot hold.

use crate::backup_files::{mode, run, shell};
use crate::import::restore::gzip;
use std::fs;
use std::path::Path;
use testkit::import::{Connection, noise, start_node};
use testkit::ports::free_port;
use testkit::{Redis, dataset, memcached};

fn load(program: &str, file: &Path, options: &str) -> (Redis, Connection) {
    let dir = file.parent().expect("a directory").display();
    let server = Redis::start_program(program, &format!("--dir {dir} {options}"));
    let connection = server.connect();
    (server, connection)
}

#[test]
fn redis_and_valkey_load_equal_data() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let (file, (node, address, mut source)) = (dir.path().join("dump.rdb"), start_node(&[]));
    dataset::write(&mut node.connect(), &[0, 3, 16], 80);
    for (i, piece) in noise(1_200_000).chunks(2000).enumerate() {
        let (field, score) = (format!("HSET hash {i}"), format!("ZADD zset -0.{i}1"));
        for command in ["RPUSH list", "SADD set", "APPEND text", "XADD stream * f", &field, &score]
        {
            source.get_with::<redis::Value>(command, &[piece]);
        }
    }
    source.run(["XGROUP CREATE stream g 0", "XREADGROUP GROUP g c COUNT 2 STREAMS stream >"]);
    source.run(["XGROUP CREATE empty g $ MKSTREAM", "SADD 7 1 -70000 007", "ZADD far inf a"]);
    let export = |options: &str| {
        let to = file.display();
        run(&format!("export --replace --rdb {to} -a {address} --map 16=16 {options}"))
    };
    let compare = |program: &str| {
        let (server, mut target) =
            load(program, &file, "--databases 17 --sanitize-dump-payload yes");
        let mut source = Connection::to(&address);
        for database in [0, 3, 16] {
            [&mut source, &mut target]
                .iter_mut()
                .for_each(|it| it.run([format!("SELECT {database}")]));
            source.assert_same(&mut target);
            assert_eq!(dataset::intact_keys(&mut server.client(), database, 80), 80);
        }
        assert_eq!(target.get::<u8>("FCALL dataset_answer 0"), 42);
    };
    export("").expect(0, &["249 keys", "function libraries: 1", "--databases 17", "no users"]);
    assert_eq!((mode(&file), fs::read_dir(&dir).expect("a directory").count()), (0o600, 1));
    [&redis, &valkey].into_iter().for_each(|program| compare(program));

    source.run([
        "HSET session a 1 b 2",
        "HEXPIRE session 9000 FIELDS 1 a",
        "HEXPIRE hash 9000 FIELDS 1 5",
    ]);
    export("").expect(1, &["2 (TTLs of hash fields)", "'session'", "--for redis"]);
    assert_eq!(load(&valkey, &file, "--databases 17").1.get::<u8>("HLEN session"), 2);
    for (name, program) in [("redis", &redis), ("valkey", &valkey)] {
        export(&format!("--for {name}")).expect(0, &["250 keys"]);
        compare(program);
    }

    export("--db 9").expect(2, &["has no keys"]);
    let pipeline = "crabcache export --from - --db 16 --rdb - > dump.rdb";
    shell(dir.path(), &format!("crabcache backup -a {address} --to - | {pipeline}"));
    assert_eq!(load(&redis, &file, "").1.get::<u8>("DBSIZE"), 80);
}

const ALL: &str = "any redis redis-8.6 redis-8.8 valkey valkey-9.1";

/// Commands that write one kind of data, and the values of `--for` that keep all of it. `<N>`
/// stands for a string of this length.
const KINDS: [(&str, &str); 10] = [
    ("XADD s * <16377> <16379>|RPUSH list <16378>|HSET hash a <16378>", ALL),
    ("XADD s * a <16378>|XADD name * <16378> a|XADD t * a <2097146>", "redis-8.8 valkey-9.1"),
    (
        "SET text a|SET number -70000|SET late a PXAT 4000000000000|SETBIT bits 70000 1|\
         RPUSH list a 1|SADD set a 1|SADD numbers 1 2|ZADD zset -inf a -0 b 1e308 c|HSET hash a 1|\
         PFADD sketch a b|GEOADD places 13.4 52.5 berlin",
        ALL,
    ),
    (
        "XADD s 1-1 a 1 a 2|XADD s 2-1 b 2|XADD s 18446744073709551615-18446744073709551615 c 3|\
         XGROUP CREATE s g 0|XREADGROUP GROUP g c STREAMS s >|XDEL s 1-1|\
         XGROUP CREATECONSUMER s g idle|XGROUP CREATE empty g $ MKSTREAM|\
         XADD trimmed MAXLEN 0 5-5 a 1",
        ALL,
    ),
    (
        "HSET h a 1 b 2 c 3|HPEXPIREAT h 4000000000000 FIELDS 1 a|\
         HPEXPIREAT h 70368744177663 FIELDS 1 b",
        "redis redis-8.6 redis-8.8 valkey valkey-9.1",
    ),
    ("XADD s IDMP p 1 * a 1|XADD s IDMPAUTO q * a 2|XGROUP CREATE s g 0", "redis-8.6 redis-8.8"),
    ("SET a b|JSON.SET document $ {\"a\":[1]}", ""),
    ("SET a b|BF.ADD filter a", ""),
    ("SET a b|FT.CREATE books SCHEMA title TEXT", ""),
    ("SELECT 16|RPUSH jobs a|SELECT 15|SET a b", ALL),
];

#[test]
fn named_server_starts_from_every_kind_of_data() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("dump.rdb");
    for (commands, lossless) in KINDS {
        let (_node, address, mut source) = start_node(&[]);
        source.get_with::<()>("FUNCTION LOAD", &[dataset::LIBRARY.as_bytes()]);
        let expand =
            |text: String, length| text.replace(&format!("<{length}>"), &"x".repeat(length));
        let lengths = [16_377, 16_378, 16_379, 2_097_146].into_iter();
        source.run(lengths.fold(commands.to_owned(), expand).split('|'));
        // Database 16 becomes the target's database 0.
        source.run([if commands.contains("SELECT 16") { "SELECT 16" } else { "SELECT 0" }]);
        for (flavor, programs) in [
            ("any", &[&redis, &valkey][..]),
            ("redis", &[&redis]),
            ("redis-8.6", &[&redis]),
            ("redis-8.8", &[&redis]),
            ("valkey", &[&valkey]),
            ("valkey-9.1", &[&valkey]),
        ] {
            let is_lossless = lossless.split(' ').any(|it| it == flavor);
            let to = file.display();
            let export = run(&format!("export --replace --rdb {to} -a {address} --for {flavor}"));
            assert_eq!(export.is_success(), is_lossless, "{commands}, {flavor}: {}", export.output);
            // A file that lacks something must be usable too.
            for program in programs {
                let (_server, mut target) = load(program, &file, "--sanitize-dump-payload yes");
                assert_eq!(target.get::<u8>("FCALL dataset_answer 0"), 42);
                if is_lossless {
                    source.assert_same(&mut target);
                }
            }
        }
    }
}

#[test]
fn strings_whose_form_has_changed_are_read_from_all_releases() {
    let (_node, _, mut target) = start_node(&[]);
    let text = "x".repeat(16_378);
    for program in Redis::all_programs() {
        let server = Redis::start_program(&program, "");
        let mut source = server.connect();
        source.run([format!("RPUSH list a {text} b"), format!("XADD stream 1-1 a {text}")]);
        for key in ["list", "stream"] {
            let payload: Vec<u8> = source.get(&format!("DUMP {key}"));
            target.get_with::<()>(&format!("RESTORE {key} 0"), &[&payload, b"REPLACE"]);
        }
        for line in ["LRANGE list 0 -1", "XRANGE stream - +"] {
            assert!(target.get::<redis::Value>(line) == source.get(line), "{program}: {line}");
        }
    }
}

#[test]
fn database_16_becomes_0_or_needs_a_number() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let (file, (_node, address, mut source)) = (dir.path().join("dump.rdb"), start_node(&[]));
    let export = |options: &str| {
        run(&format!("export --replace --rdb {} -a {address} {options}", file.display()))
    };
    let fill = |source: &mut Connection, databases: std::ops::Range<u8>| {
        source.run(databases.flat_map(|n| [format!("SELECT {n}"), format!("SET origin {n}")]));
    };
    let assert_origins = |options: &str, expected: &[(u8, u8)]| {
        for program in [&redis, &valkey] {
            let (_server, mut target) = load(program, &file, options);
            for (database, origin) in expected {
                target.run([format!("SELECT {database}")]);
                assert_eq!(target.get::<u8>("GET origin"), *origin);
            }
        }
    };
    fill(&mut source, 3..17);
    export("").expect(0, &["14 keys", "16 as 0"]);
    assert_origins("", &[(0, 16), (3, 3), (15, 15)]);
    export("--map 3=0").expect(2, &["database 3 already", "--map 16=1,"]);

    fill(&mut source, 0..2);
    let earlier = fs::read(&file).expect("a file");
    export("").expect(2, &["have no database 16", "--map 16=2,"]);
    export("--map 16=0").expect(2, &["would both become"]);
    assert!(fs::read(&file).expect("a file") == earlier);
    export("--map 16=2").expect(0, &["16 keys"]);
    assert_origins("", &[(0, 0), (1, 1), (2, 16)]);
    export("--map 0=2").expect(0, &["16 as 0"]);
    assert_origins("", &[(0, 16), (2, 0)]);

    fill(&mut source, 2..3);
    export("").expect(2, &["--db", "--map 16=16"]);
    export("--map 16=16").expect(0, &["17 keys", "--databases 17"]);
    assert_origins("--databases 17", &Vec::from_iter((0..17).map(|n| (n, n))));
}

#[test]
fn functions_and_indexes_are_left_out_only_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let [file, backup] = ["dump.rdb", "backup"].map(|it| dir.path().join(it).display().to_string());
    let (node, address, mut source) = start_node(&[]);
    dataset::write(&mut node.connect(), &[0], 8);
    source.run(["FT.CREATE books SCHEMA title TEXT"]);
    source.run(["ACL SETUSER keys on nopass +@observe +backup ~*"]);
    let export = |options: &str| run(&format!("export --replace --rdb {file} {options}"));
    export(&format!("-a {address} --user keys"))
        .expect(1, &["function|dump", "add --without functions"]);
    assert_eq!(fs::read_dir(&dir).expect("a directory").count(), 0);
    export(&format!("-a {address} --user keys --without functions"))
        .expect(1, &["'books'", "add --without indexes"]);
    export(&format!("-a {address} --user keys --without functions,indexes")).expect(0, &["8 keys"]);

    let from = format!("--from {backup} --without indexes");
    run(&format!("backup -a {address} --to {backup}")).expect(0, &[]);
    export(&from).expect(0, &["function libraries: 1"]);
    export(&format!("{from},functions")).expect(0, &[]).expect_no("libraries");
    run(&format!("backup -a {address} --to {backup} --replace --without functions")).expect(0, &[]);
    export(&from).expect(1, &["made without functions", "add --without functions"]);
    export(&format!("{from},functions")).expect(0, &["8 keys"]);
}

#[test]
fn losses_are_named() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let (node, address, mut source) = start_node(&[&memcached::listener(port, "")]);
    let mut client = memcached::connect(port);
    client.send(
        "set flagged 5 0 1\r\na\r\nset stale 0 0 1\r\nb\r\nmd stale I\r\nset plain 0 0 1\r\nc\r\n",
    );
    client.expect("STORED\r\nSTORED\r\nHD\r\nSTORED\r\n");
    source.run([
        "ACL SETUSER keys on nopass +@observe +backup ~* rate:10/s",
        "CONFIG SET guard.wait 0s",
    ]);
    let export =
        format!("export --replace --rdb {}/out -a {address} --user keys", dir.path().display());
    let losses = ["2 keys", "(memcached flags), such as 'flagged'", "'stale'"];
    run(&format!("{export} --without functions")).expect(1, &losses);
    run(&format!("{export} --match p*")).expect(0, &["1 keys"]);
    run(&format!("{export} --match p")).expect(0, &["--match 'p' selects no keys"]);
    for command in ["SYNC", "psync ? -1", "REPLCONF rdb-only 1"] {
        let mut client = node.connect();
        client.send(format!("{command}\r\n"));
        assert!(client.line().contains("`crabcache export --rdb FILE`"), "{command}");
    }
}

#[test]
fn bad_input_leaves_the_output_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let (bad, out) = (dir.path().join("bad"), dir.path().join("out"));
    let whole = include_bytes!("../data/format-6/backup.crab");
    let mut newer = whole.to_vec();
    // The format version, and the checksum of the header with it.
    newer[8] = 99;
    newer[32..36].copy_from_slice(&0xa95b_8ecf_u32.to_le_bytes());
    fs::write(&out, "earlier").expect("space");
    let export = |to: &Path, more: &str| {
        run(&format!("export --from {} --rdb {} {more}", bad.display(), to.display()))
    };
    fs::write(&bad, whole).expect("space");
    export(&out, "").expect(1, &["--replace"]);
    export(&bad, "--replace").expect(2, &["would overwrite"]);
    let keys_end =
        crabcache_wal::wal::backup::verify(&bad, &mut |_| {}).expect("a backup").keys_end;
    for (bytes, reason) in [
        (&whole[..whole.len() - 1], "truncated"),
        (&whole[..keys_end as usize], "truncated"),
        (&whole[..9000], "truncated"),
        (&newer, "newer version"),
        (b"name,value\n", "not a CrabCache backup"),
        (b"REDIS0012", "but an RDB file. `restore --rdb`"),
        (&gzip(whole), "gunzip -c"),
        (b"", "not a CrabCache backup"),
    ] {
        fs::write(&bad, bytes).expect("space");
        export(&out, "--replace").expect(1, &["/bad", reason]);
        run(&format!("restore --verify-only --from {}", bad.display())).expect(1, &[reason]);
        export("-".as_ref(), "").expect(1, &[]).expect_no("REDIS0");
        assert_eq!(fs::read(&out).expect("a file"), b"earlier");
        assert_eq!(fs::read_dir(&dir).expect("a directory").count(), 2);
    }
    run("export --from - --rdb -").expect(1, &["standard input"]);
}

#[cfg(feature = "scripts")]
#[test]
fn exactly_the_libraries_that_redis_cannot_compile_are_left_out() {
    const BODIES: &str = "a += 1|a ..= 'x'|return a // 2|while a do continue end|\
        local b: number = 1|return `{a}`|return if a then 1 else 2|type T = number|return 1_000|\
        return 0b1|return a :: any|local function f<T>() end|local function f(): () end|\
        return [[ [[ ]]|return {a :: any}|for i: number = 1, 2 do end|\
        return '+= \\\\x', \"\\\"`\"|--[==[ += ]] ]==] return [=[ [[ ]=]|-- a += 1|\
        local continue, type = 1e-3, .5; continue = 0xB - -type ^ 2|a.b[1], a = a:f'x'{}(...), #a|\
        repeat local b until b|function a.b:c(d, ...) return; end|do (a)() end|\
        if a then elseif not a then if a then end else end if a ~= 1 then end|\
        return '\\x41\\z \\u'|return 'a\\z\n b'|\
        for k, v in a do break end|return {1; b = 2, [a] = {}, a == 1, function() end,}";
    let Some(program) = Redis::reference() else { return };
    let (redis, (_node, address, mut source)) =
        (Redis::start_program(&program, ""), start_node(&[]));
    let upvalues = [60, 61].map(|count| {
        let names = (0..count).map(|n| format!("v{n}")).collect::<Vec<_>>().join(",");
        format!("local {names} return function() return {{a = 1, {names}}} end")
    });
    let library = |n: usize, body: &str| {
        format!("#!lua name=l{n}\nredis.register_function('f{n}', function(a, ...)\n{body}\nend)")
    };
    for (n, body) in BODIES.split('|').chain(upvalues.iter().map(String::as_str)).enumerate() {
        source.get_with::<()>("FUNCTION LOAD", &[library(n, body).as_bytes()]);
        redis.client().run(&["FUNCTION", "LOAD", &library(n, body)]);
    }
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("dump.rdb");
    run(&format!("export --rdb {} -a {address}", file.display()))
        .expect(1, &["not exported: function library 'l0': line 3", "libraries: 14"]);
    assert_eq!(redis.connect().info("number_of_libraries"), 14);
    assert_eq!(load(&program, &file, "").1.info("number_of_libraries"), 14);
}

#[test]
fn libraries_beyond_the_limits_of_lua_5_1_are_left_out() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let (file, (_node, address, mut source)) = (dir.path().join("dump.rdb"), start_node(&[]));
    let locals = |count: usize| "local v = 1 ".repeat(count);
    let accepted = [
        locals(199),
        locals(195) + "for i = 1, 2 do end",
        locals(150) + &format!("return {{{}}}", "1, ".repeat(500)),
        format!("return {}a", "a .. ".repeat(196)),
        format!("return {}a", "a + ".repeat(220)),
        format!("return a({}1)", "1, ".repeat(240)),
        format!("if a then {} end", "elseif a then a(1) ".repeat(300)),
    ];
    let refused = [
        locals(200),
        locals(196) + "for i = 1, 2 do end",
        locals(199) + &format!("return {{{}}}", "1, ".repeat(50)),
        format!("return {}a", "a .. ".repeat(197)),
        format!("return {}a", "not ".repeat(197)),
        format!("return a({}1)", "1, ".repeat(250)),
        format!("{}a = 1", "a, ".repeat(200)),
        "return 'a\0b'".to_owned(),
    ];
    for (n, body) in accepted.iter().chain(&refused).enumerate() {
        let code =
            format!("#!lua name=l{n}\nredis.register_function('f{n}', function(a) {body} end)");
        source.get_with::<()>("FUNCTION LOAD", &[code.as_bytes()]);
    }
    let header = b"#!lua\x0cname=header\nredis.register_function('g', function() end)";
    source.get_with::<()>("FUNCTION LOAD", &[header]);
    run(&format!("export --rdb {} -a {address}", file.display()))
        .expect(1, &["200 local variables", "too deeply", "too many values", "zero byte"]);
    for program in [&redis, &valkey] {
        let (_server, mut target) = load(program, &file, "");
        assert_eq!(target.info("number_of_libraries"), accepted.len() as u64);
        target.run((0..accepted.len()).map(|n| format!("FUNCTION DELETE l{n}")));
    }
}

#[cfg(feature = "scripts")]
#[test]
fn exactly_the_libraries_whose_top_level_a_server_cannot_run_are_left_out() {
    const GLOBALS: &str = "_G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error \
        gcinfo getmetatable ipairs load loadstring math next os pairs pcall rawequal rawget rawset \
        redis select server setmetatable string struct table tonumber tostring type unpack xpcall";
    const MEMBERS: &str = "LOG_DEBUG LOG_VERBOSE LOG_NOTICE LOG_WARNING REPL_NONE REPL_AOF \
        REPL_SLAVE REPL_REPLICA REPL_ALL REDIS_VERSION REDIS_VERSION_NUM call pcall \
        register_function sha1hex error_reply status_reply log setresp set_repl acl_check_cmd \
        replicate_commands breakpoint debug";
    const STATEMENTS: &str = "local v = math.huge|local v = math.floor(1.5)|type(1)|\
        local v = select('#', 1)|for k in pairs({}) do end|for k in {1} do end|\
        local v = ('%*'):format(1)|local v = ('%d'):format(1)|local v = ('a*'):gsub('%*', '')|\
        local v = ('a'):upper()|for k in ('ab'):gmatch('.') do end|\
        for k in (function() do end return function() end end)() do end|\
        local function f(...) return arg.n end f(1)|local function f() return math.pi end|\
        local function f() return math.pi end f()|if false then local v = math end|\
        if redis.REDIS_VERSION_NUM >= 0x080000 then local v = math end";
    // Valkey 9.1 crashes on this statement, so only Redis is asked about it.
    const LOG: &str = "redis.log(redis.LOG_DEBUG, 'loading')";
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let members = MEMBERS.split(' ').flat_map(|it| [format!("redis.{it}"), format!("server.{it}")]);
    let values = GLOBALS.split(' ').map(str::to_owned).chain(members);
    let statements = STATEMENTS.split('|').chain([LOG]).map(str::to_owned);
    let library = |(n, line): (usize, String)| {
        format!("#!lua name=l{n}\n{line}\nredis.register_function('f{n}', function() end)")
    };
    let lines = values.map(|it| format!("local v = {it}")).chain(statements);
    let libraries: Vec<String> = lines.enumerate().map(library).collect();
    let (_node, address, mut source) = start_node(&[]);
    source.run(["SET key value"]);
    libraries.iter().for_each(|it| source.get_with::<()>("FUNCTION LOAD", &[it.as_bytes()]));

    let accepted_by = |program: &String| -> Vec<&String> {
        let server = Redis::start_program(program, "");
        let mut client = server.client();
        let asked = libraries.iter().filter(|it| *program == redis || !it.contains(LOG));
        let is_loaded = |reply| matches!(reply, testkit::replies::Reply::Bulk(_));
        asked.filter(|it| is_loaded(client.run(&["FUNCTION", "LOAD", it]))).collect()
    };
    let (by_redis, by_valkey) = (accepted_by(&redis), accepted_by(&valkey));
    let by_both: Vec<_> = by_redis.iter().copied().filter(|it| by_valkey.contains(it)).collect();
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("dump.rdb");
    let export = |flavor: &str| {
        run(&format!("export --replace --rdb {} -a {address} --for {flavor}", file.display()))
    };
    let assert_starts_with = |program: &str, expected: &[&String]| {
        let (_server, mut target) = load(program, &file, "");
        assert_eq!(target.get::<String>("GET key"), "value");
        assert_eq!(target.info("number_of_libraries"), expected.len() as u64);
        for code in expected {
            let name = code.lines().next().and_then(|it| it.split('=').nth(1)).expect("a name");
            target.run([format!("FUNCTION DELETE {name}")]);
        }
    };
    export("redis").expect(1, &["library 'l0': Redis cannot run", "'_G' does not exist"]);
    assert_starts_with(&redis, &by_redis);
    export("valkey").expect(1, &["'redis.call' does not exist", "crashes Valkey"]);
    assert_starts_with(&valkey, &by_valkey);
    export("any").expect(1, &["'server' does not exist", "crashes Valkey"]);
    [&redis, &valkey].into_iter().for_each(|program| assert_starts_with(program, &by_both));

    source.run(["FUNCTION FLUSH"]);
    by_both.iter().for_each(|it| source.get_with::<()>("FUNCTION LOAD", &[it.as_bytes()]));
    export("any").expect(0, &["function libraries: 17"]);
    [&redis, &valkey].into_iter().for_each(|program| assert_starts_with(program, &by_both));
}

#[cfg(feature = "scripts")]
#[test]
fn library_that_would_crash_a_running_valkey_is_not_sent() {
    let Some(program) = Redis::valkey() else { return };
    let (valkey, (_node, from, mut source)) = (Redis::start_program(&program, ""), start_node(&[]));
    for (name, line) in [("logs", "redis.log(redis.LOG_DEBUG, 'loading')"), ("plain", "")] {
        let register = format!("redis.register_function('{name}', function() end)");
        let code = format!("#!lua name={name}\n{line}\n{register}");
        source.get_with::<()>("FUNCTION LOAD", &[code.as_bytes()]);
    }
    let dir = tempfile::tempdir().expect("a directory");
    let (file, to) = (dir.path().join("file").display().to_string(), &valkey.address);
    run(&format!("backup --to {file} -a {from}")).expect(0, &[]);
    for command in [format!("migrate --from {from}"), format!("import {file}")] {
        run(&format!("{command} -a {to} --replace")).expect(1, &["'logs'", "crashes Valkey"]);
        assert_eq!(valkey.connect().info("number_of_libraries"), 1);
    }
}
