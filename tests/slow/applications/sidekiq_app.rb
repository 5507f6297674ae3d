# Sidekiq, with the URLs from its documentation. mod.rs describes the environment.
require "sidekiq"
require "sidekiq/api"
require "timeout"

SENTINELS = ENV.fetch("SENTINEL_PORTS", "").split.map { |port| {host: "127.0.0.1", port: port.to_i} }
REDIS =
  if SENTINELS.empty?
    {url: "redis://127.0.0.1:#{ENV["PORT"]}/#{ENV.fetch("DATABASE", 0)}"}
  else
    {url: "redis://mymaster", sentinels: SENTINELS, role: :master}
  end
DONE = File.join(ENV["JOBS_DIR"], "done")
# Debian's redis-rb warns about every pipeline of its Sidekiq.
Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
Sidekiq.logger.level = Logger::WARN
Sidekiq.configure_client { |config| config.redis = REDIS }
Sidekiq.configure_server { |config| config.redis = REDIS }

def dawdle = File.exist?(File.join(ENV["JOBS_DIR"], "hurry")) || sleep(0.05)

class Record
  include Sidekiq::Worker

  def perform(number)
    wait_until { !File.exist?(File.join(ENV["JOBS_DIR"], "hold")) }
    dawdle
    File.write(DONE, "#{number} #{Time.now.to_f}\n", mode: "a")
  end
end

# Like the reliable fetch of Sidekiq Pro: a job stays in a list until it is done. With plain BRPOP,
# a job is lost whenever a connection breaks before its reply has arrived.
class ReliableFetch
  Work = Struct.new(:job) do
    def queue_name = "default"
    def acknowledge = Sidekiq.redis { |redis| redis.lrem("working", 1, job) }
    def requeue = nil
  end

  def retrieve_work
    job = Sidekiq.redis { |redis| redis.brpoplpush("queue:default", "working", timeout: 1) || redis.lindex("working", 0) }
    job && Work.new(job)
  end

  def bulk_requeue(*) = nil
end
Sidekiq.options[:fetch] = ReliableFetch.new if ENV["RELIABLE"]

# Enqueues jobs until it is told to hurry, and records how many were accepted.
def produce
  count = 0
  until count == 1_000_000 || File.exist?(File.join(ENV["JOBS_DIR"], "hurry"))
    begin
      Record.perform_async(count)
      count += 1
    rescue Redis::BaseError, SystemCallError # redis-rb passes on a reset during connect.
      sleep 0.05
    end
    sleep 0.005
  end
  File.write(File.join(ENV["JOBS_DIR"], "accepted"), count)
end

class Failing
  include Sidekiq::Worker

  def perform = raise("on purpose")
end

def wait_until = Timeout.timeout(60) { sleep 0.05 until yield }

def done = File.exist?(DONE) ? File.readlines(DONE).map(&:to_i).sort : []

WORKER = ["sidekiq", "--require", __FILE__, "--concurrency", "2"]

def check
  worker = spawn(*WORKER, out: :err)
  Record.perform_async(0)
  Sidekiq::Client.push_bulk("class" => Record, "args" => [[1], [2]])
  Record.perform_in(3600, 3)
  Sidekiq::ScheduledSet.new.each(&:add_to_queue)
  Failing.perform_async
  wait_until { done == [0, 1, 2, 3] }
  wait_until { Sidekiq::RetrySet.new.size == 1 && Sidekiq::ProcessSet.new.size == 1 }
  raise "jobs are left" unless Sidekiq::Stats.new.enqueued == 0
ensure
  Process.kill("KILL", worker)
  Process.wait(worker)
end

if $PROGRAM_NAME == __FILE__
  case ARGV
  in ["check"] then check
  in ["enqueue", first, count] then count.to_i.times { |i| Record.perform_async(first.to_i + i) }
  in ["trickle", first, count] then count.to_i.times { |i| Record.perform_async(first.to_i + i); dawdle }
  in ["work"] then exec(*WORKER)
  in ["work-reliably"] then exec({"RELIABLE" => "1"}, *WORKER)
  in ["produce"] then produce
  end
end
