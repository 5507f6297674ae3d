-- The global table of scripts. It is built once per runtime and then frozen; only KEYS and ARGV
-- differ from run to run. `native` holds the functions written in Rust (environment.rs).
--
-- This file is compiled without lines, so errors are placed in the script that calls it.
local native = ...

local error, type, tostring, select, pairs = error, type, tostring, select, pairs
local rawget, rawpcall, rawxpcall = rawget, pcall, xpcall
local info = debug.info
local byte, find, gsub, sub = string.byte, string.find, string.gsub, string.sub
local concat, freeze, isfrozen = table.concat, table.freeze, table.isfrozen

-- Errors ------------------------------------------------------------------------------------

-- Luau's words for what scripts may have learnt to recognise, and Lua's.
local RENAMED = {
    { "attempt to modify a readonly table", "Attempt to modify a readonly table" },
    { "invalid argument #", "bad argument #" },
}

-- An error as scripts know it. Rust's errors are objects that they cannot read.
local function readable(problem)
    if type(problem) == "userdata" then
        return native.message(problem)
    elseif type(problem) == "string" then
        for _, words in RENAMED do
            if find(problem, words[1], 1, true) then
                return (gsub(problem, words[1], words[2]))
            end
        end
    end
    return problem
end

-- Raises an error as commands do: a table with its text, without a place.
local function refuse(text)
    error({ err = "ERR " .. text }, 0)
end

-- What `pcall` returns. Of errors of commands it is the text.
local function caught(ok, problem, ...)
    if ok then
        return ok, problem, ...
    end
    if type(problem) == "table" then
        local text = rawget(problem, "err")
        if type(text) == "string" then
            return false, text
        end
    end
    return false, readable(problem)
end

local function pcall(f, ...)
    return caught(rawpcall(f, ...))
end

local function xpcall(f, handler, ...)
    return rawxpcall(f, function(problem)
        return handler(readable(problem))
    end, ...)
end

-- Runs --------------------------------------------------------------------------------------

-- Turns what ended a run into its text, and where it happened.
local function report(problem)
    problem = readable(problem)
    local text
    if type(problem) == "table" then
        text = rawget(problem, "err")
        text = if type(text) == "string" then text else "ERR unknown error"
    else
        text = "ERR " .. tostring(problem)
    end
    local level = 2
    while true do
        local source, line = info(level, "sl")
        if not source then
            return { text = text }
        elseif source ~= "[C]" and source ~= "prelude" then
            return { text = text, source = source, line = line }
        end
        level += 1
    end
end

-- The table `redis` --------------------------------------------------------------------------

local function nonexistent(name, level)
    error(`Script attempted to access nonexistent global variable '{name}'`, level)
end

-- Raises an error in a library that is being loaded: nothing is there that it could change.
local function only_in_runs(name)
    if native.is_loading() then
        nonexistent(name, 4)
    end
end

local redis = {
    LOG_DEBUG = 0,
    LOG_VERBOSE = 1,
    LOG_NOTICE = 2,
    LOG_WARNING = 3,
    REPL_NONE = 0,
    REPL_AOF = 1,
    REPL_SLAVE = 2,
    REPL_REPLICA = 2,
    REPL_ALL = 3,
    REDIS_VERSION = "7.4.0",
    REDIS_VERSION_NUM = 0x00070400,
    call = native.call,
    pcall = native.pcall,
    register_function = function(...)
        if select("#", ...) > 2 then
            refuse("wrong number of arguments to redis.register_function")
        end
        local problem = native.register_function(...)
        if problem then
            refuse(problem)
        end
    end,
}

function redis.sha1hex(...)
    if select("#", ...) ~= 1 then
        refuse("wrong number of arguments")
    end
    -- Other values, such as the `false` of a missing key, count as the empty string.
    local text = ...
    return native.sha1hex(if type(text) == "string" or type(text) == "number" then text else "")
end

function redis.error_reply(...)
    local text = ...
    if select("#", ...) ~= 1 or type(text) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    -- Removes line ends at the end, and a minus at the start.
    local last = #text
    while byte(text, last) == 10 or byte(text, last) == 13 do
        last -= 1
    end
    text = sub(text, if byte(text) == 45 then 2 else 1, last)
    return { err = if find(text, " ", 1, true) then text else "ERR " .. text }
end

function redis.status_reply(...)
    local text = ...
    if select("#", ...) ~= 1 or type(text) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    return { ok = text }
end

function redis.log(...)
    local level = tonumber((...))
    if select("#", ...) < 2 then
        refuse("redis.log() requires two arguments or more.")
    elseif not level then
        refuse("First argument must be a number (log level).")
    elseif level < redis.LOG_DEBUG or level >= redis.LOG_WARNING + 1 then
        refuse("Invalid debug level.")
    end
    local parts = {}
    for index = 2, select("#", ...) do
        local part = select(index, ...)
        if type(part) == "string" or type(part) == "number" then
            parts[#parts + 1] = part
        end
    end
    native.log(level, concat(parts, " "))
end

function redis.setresp(...)
    only_in_runs("setresp")
    local version = tonumber((...))
    if select("#", ...) ~= 1 then
        refuse("redis.setresp() requires one argument.")
    elseif version ~= 2 and version ~= 3 then
        refuse("RESP version must be 2 or 3.")
    end
    native.set_resp(version)
end

function redis.set_repl(...)
    only_in_runs("set_repl")
    local kinds = tonumber((...))
    if select("#", ...) ~= 1 then
        refuse("redis.set_repl() requires one argument.")
    elseif not kinds or kinds < redis.REPL_NONE or kinds > redis.REPL_ALL then
        refuse("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
    end
end

function redis.acl_check_cmd(...)
    if select("#", ...) == 0 then
        refuse("Please specify at least one argument for this redis lib call")
    end
    for _, word in { ... } do
        if type(word) ~= "string" and type(word) ~= "number" then
            refuse("Lua redis lib command arguments must be strings or integers")
        end
    end
    local is_permitted = native.permits(...)
    if is_permitted == nil then
        refuse("Invalid command passed to redis.acl_check_cmd()")
    end
    return is_permitted
end

function redis.replicate_commands()
    return true
end

function redis.breakpoint()
    return false
end

function redis.debug() end

setmetatable(redis, freeze({
    __index = function(_, name)
        only_in_runs(name)
    end,
}))

-- Libraries ----------------------------------------------------------------------------------

local function extended(library, fields)
    for name, value in fields do
        library[name] = value
    end
    return library
end

-- `cjson`. Each that `new` returns has settings of its own.
local function json(library)
    library.new = function()
        return json(native.new_json())
    end
    return extended(library, { _NAME = "cjson", _VERSION = "2.1.0", null = native.null })
end

local cmsgpack = extended(native.msgpack, {
    _NAME = "cmsgpack",
    _VERSION = "lua-cmsgpack 0.4.0",
    _COPYRIGHT = "Copyright (C) 2012, Salvatore Sanfilippo",
    _DESCRIPTION = "MessagePack C implementation for Lua",
})

-- Lua 5.1 ------------------------------------------------------------------------------------

-- Functions of `names` as they are.
local function taken(library, names)
    local copy = {}
    for _, name in names do
        copy[name] = library[name]
    end
    return copy
end

local string = taken(string, { "char", "len", "lower", "rep", "reverse", "upper" })
extended(string, native.string)
string.gfind = string.gmatch

local table = taken(table, {
    "concat", "foreach", "foreachi", "getn", "insert", "maxn", "remove", "sort",
})

-- Only functions written in Lua can be interrupted, so a loop in C must call one.
local function interruptible(callback)
    if type(callback) ~= "function" or info(callback, "s") ~= "[C]" then
        return callback
    end
    return function(a, b)
        return (callback(a, b))
    end
end

for _, name in { "foreach", "foreachi" } do
    local each = table[name]
    table[name] = function(values, callback)
        return each(values, interruptible(callback))
    end
end

-- Comparing many long strings takes long too.
local rawsort = table.sort
local function less(a, b)
    return a < b
end
function table.sort(values, compare)
    return rawsort(values, interruptible(compare) or if native.is_quick_to_sort(values) then nil else less)
end

function table.setn()
    error("'setn' is obsolete", 2)
end

local math = taken(math, {
    "abs", "acos", "asin", "atan", "atan2", "ceil", "cos", "cosh", "deg", "exp", "floor", "fmod",
    "frexp", "huge", "ldexp", "log10", "max", "min", "modf", "pi", "pow", "rad", "sin",
    "sinh", "sqrt", "tan", "tanh",
})
math.mod = math.fmod
extended(math, native.math)

local rawresume = coroutine.resume
local function resumed(ok, problem, ...)
    if ok then
        return ok, problem, ...
    end
    return false, readable(problem)
end
local coroutine = taken(coroutine, { "create", "running", "status", "wrap", "yield" })
function coroutine.resume(routine, ...)
    return resumed(rawresume(routine, ...))
end

local function loadstring(text, name)
    return native.load(text, if name == nil then text else name)
end

local function load(read, name)
    local parts = {}
    while true do
        local part = read()
        if part == nil or part == "" then
            return native.load(concat(parts), if name == nil then "=(load)" else name)
        elseif type(part) ~= "string" then
            return nil, "reader function must return a string"
        end
        parts[#parts + 1] = part
    end
end

-- Memory is collected between runs. Scripts may ask how much there is.
local function collectgarbage(what)
    if what == "count" then
        return gcinfo()
    end
    return 0
end

-- Globals ------------------------------------------------------------------------------------

local globals = {
    _VERSION = "Lua 5.1",
    assert = assert,
    bit = native.bit,
    cjson = json(native.json),
    cmsgpack = cmsgpack,
    collectgarbage = collectgarbage,
    coroutine = coroutine,
    error = error,
    gcinfo = gcinfo,
    getmetatable = getmetatable,
    ipairs = ipairs,
    load = load,
    loadstring = loadstring,
    math = math,
    next = next,
    os = {
        clock = function()
            return native.now_ms() / 1000
        end,
    },
    pairs = pairs,
    pcall = pcall,
    rawequal = rawequal,
    rawget = rawget,
    rawset = rawset,
    redis = redis,
    select = select,
    server = redis,
    setmetatable = setmetatable,
    string = string,
    struct = native.struct,
    table = table,
    tonumber = tonumber,
    tostring = tostring,
    type = type,
    unpack = unpack,
    xpcall = xpcall,
}
globals._G = globals

getmetatable("").__index = string
freeze(getmetatable(""))
for _, library in globals do
    if type(library) == "table" and library ~= globals and not isfrozen(library) then
        freeze(library)
    end
end

setmetatable(globals, freeze({
    __index = function(_, name)
        if type(name) ~= "string" and type(name) ~= "number" then
            error("Second argument to luaProtectedTableError must be a string or number", 2)
        end
        nonexistent(name, 3)
    end,
}))

return globals, report
