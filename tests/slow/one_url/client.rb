# redis-rb. mod.rs describes the arguments and the output.
require "redis"

_, mode, port, authority = ARGV
url = "#{authority ? "rediss" : "redis"}://127.0.0.1:#{port}"
options = {timeout: 90, ssl_params: authority && {ca_file: authority}}.compact
client = mode == "cluster" ? Redis.new(cluster: [url], **options) : Redis.new(url: url, **options)
keys = (0...100).map { |number| "key:#{number}" }

$stdout.sync = true
while $stdin.gets
  keys.each { |key| raise key unless client.set(key, key) && client.get(key) == key }
  raise "MGET" unless mode == "cluster" || client.mget(keys) == keys
  puts "#{client.dbsize} #{client.keys.size}"
end
