# frozen_string_literal: true

# Counts its start under the lock "start", then sends the items of the queue "mail" until Ctrl-C. The arguments are the
# addresses of daemons, by default MAJORITYD_ENDPOINT or 127.0.0.1:7480.
#
# Copy the other files, and replace this one. examples/README.md shows how to generate the code in majority/v1.

require_relative 'counter'
require_relative 'lock'
require_relative 'worker'

TTL = 30
$stdout.sync = true
usual = ENV.fetch('MAJORITYD_ENDPOINT', '127.0.0.1:7480').gsub('http://', '').split(',')
daemons = Daemons.new(ARGV.empty? ? usual : ARGV)
stopping = false
# Ruby's own handlers would wait for the end of a gRPC call, and then drop the lock that it has got.
%w[INT TERM].each { |name| trap(name, 'SYSTEM_DEFAULT') }

with_lock(daemons, 'start', TTL) do |token|
  # Until here, a signal ends the wait for the lock at once.
  %w[INT TERM].each { |name| trap(name) { stopping = true } }
  puts "start #{increment(daemons, 'starts')} with fencing token #{token}"
end

work_queue(daemons, 'mail', TTL, stopping: -> { stopping }) do |item|
  raise JobFailure.new('no recipient', dead: true) if item.payload.empty?
  raise JobFailure.new('try later', delay: 3600) if item.payload == 'away'

  sleep 0.1
  puts "sent to #{item.payload}"
end
