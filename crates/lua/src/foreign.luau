-- The globals with which Redis 8.8 or Valkey 9.1 runs the top level of a library (foreign.rs).
local is_valkey = ...

local function strict(fields, prefix)
    return setmetatable(fields, {
        __index = function(_, name)
            error(`'{prefix}{name}' does not exist while a library loads`, 2)
        end,
    })
end

local api = {
    LOG_DEBUG = redis.LOG_DEBUG,
    LOG_VERBOSE = redis.LOG_VERBOSE,
    LOG_NOTICE = redis.LOG_NOTICE,
    LOG_WARNING = redis.LOG_WARNING,
    REDIS_VERSION = "8.8.0",
    REDIS_VERSION_NUM = 0x00080800,
    log = redis.log,
    register_function = redis.register_function,
}
local globals = { redis = api, __select_for_arg = select }

function globals.__checked_iterator(iterator, ...)
    if type(iterator) == "table" then
        error("Lua 5.1 cannot iterate over a table without pairs or ipairs", 2)
    end
    return iterator, ...
end

if is_valkey then
    globals.server = api
    api.REDIS_VERSION, api.REDIS_VERSION_NUM = "7.2.4", 0x00070204
    api.VALKEY_VERSION, api.VALKEY_VERSION_NUM = "9.1.0", 0x00090100
    api.SERVER_NAME = "valkey"
    function api.log()
        error("calling 'redis.log' while a library loads crashes Valkey 9.1", 2)
    end
end

strict(api, "redis.")
return strict(globals, "")
