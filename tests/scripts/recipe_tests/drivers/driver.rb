# frozen_string_literal: true

# Takes the place of examples/ruby/main.rb. See ../clients.py.

require 'counter'
require 'lock'
require 'producer'
require 'worker'

def work(token)
  loop do
    puts "#{ENV.fetch('ACTOR')} #{token} step"
    sleep 0.1
    raise 'aborted' if File.exist?('abort')
    break if File.exist?('finish')
  end
  puts "#{ENV.fetch('ACTOR')} #{token} done"
end

$stdout.sync = true
job, name = ARGV
ttl = Integer(ENV.fetch('TTL'))
daemons = Daemons.new(ENV.fetch('MAJORITYD_ADDRESS').split(','))
stopping = false
trap('TERM', 'SYSTEM_DEFAULT')
catch_signal = -> { trap('TERM') { stopping = true } }
case job
when 'lock' then with_lock(daemons, name, ttl) { |token| catch_signal.call && work(token) }
when 'worker'
  catch_signal.call
  work_queue(daemons, name, ttl, stopping: -> { stopping }) { |item| work(item.fencing_token) }
when 'producer' then put(daemons, name, 'text')
when 'batch'
  put(daemons, name, 'text', id: 'own', group: 'ann')
  daemons.call(Majority::V1::QueueService, :cancel, Majority::V1::CancelRequest.new(queue: name, ids: %w[own x y]), 9)
when 'careless' then daemons.call(Majority::V1::KvService, :increment, Majority::V1::IncrementRequest.new(key: name), 9)
else puts increment(daemons, name)
end
