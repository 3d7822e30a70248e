# frozen_string_literal: true

require 'securerandom'
require 'majority/v1/kv_services_pb'
require_relative 'daemons'

# Adds 1 to a key, and returns the sum. After GRPC::Unknown, it may or may not have counted.
def increment(daemons, key)
  # Every try has the same request id, so only one of them counts.
  request = Majority::V1::IncrementRequest.new(key:, request_id: numbered_id)
  answer, = daemons.call(Majority::V1::KvService, :increment, request, 2, Daemons.now + 60)
  answer.number
end

# A request id for a key: the time in microseconds, and a random caller.
def numbered_id
  number = format('%013x', Process.clock_gettime(Process::CLOCK_REALTIME, :microsecond) % (2**52 - 1) + 1)
  "#{number[0, 8]}-#{number[8, 4]}-8#{number[12]}6d-a10c-e1#{SecureRandom.hex(5)}"
end
