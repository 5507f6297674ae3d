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
        run(&format!("export --replace --rdb {} -a {address} {options}", file.display()))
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

    export("--map 16=0").expect(2, &["would both become"]);
    export("--db 9").expect(2, &["has no keys"]);
    let pipeline = "crabcache export --from - --db 16 --map 16=0 --rdb - > dump.rdb";
    shell(dir.path(), &format!("crabcache backup -a {address} --to - | {pipeline}"));
    assert_eq!(load(&redis, &file, "").1.get::<u8>("DBSIZE"), 80);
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
    let losses = ["2 keys", "(memcached flags), such as 'flagged'", "'stale'", "function|dump"];
    run(&export).expect(1, &losses);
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
    export("any").expect(0, &["function libraries: 15"]);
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
