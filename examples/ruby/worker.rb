# frozen_string_literal: true

require 'socket'
require 'majority/v1/queue_services_pb'
require_relative 'lease'

# An error with `dead: true` if the item can never succeed, or with a `delay` in seconds until the next attempt.
# All readers of the queue see its reason. Of any other error, they don't see the message, which can have secrets.
class JobFailure < StandardError
  attr_reader :fields

  def initialize(reason, **fields)
    super(reason)
    @fields = fields
  end
end

# Calls the block for one item after the other, until a daemon refuses to give items. If the block raises an error, the
# item is delivered again. If its lease is lost, the thread of the block is killed.
#
# It stops gracefully once `stopping` returns true, and lets the block finish. A long block should watch `stopping` and
# raise an error: its item then uses no attempt.
def work_queue(daemons, queue, ttl, stopping: -> { false })
  queues = Majority::V1::QueueService
  wait_timeout = [ttl / 3.0, 2].min # a stop waits for the answer
  consumer = "#{Socket.gethostname}:#{Process.pid}"
  request = Majority::V1::ReserveRequest.new(queue:, consumer:, lease_ttl: ttl, wait_timeout:)
  until stopping.call
    answer, sent = daemons.call(queues, :reserve, request, ttl / 2.0, stopping:)
    next unless (item = answer&.items&.first)

    lease = { id: item.id, lease_id: item.lease_id }
    extend_lease = ->(deadline) { extend_item(daemons, queue, lease, ttl, deadline) }
    begin
      raise JobFailure, 'the worker was stopped' if stopping.call

      Lease.keep(Lease.stop_time(sent, item.remaining), extend_lease) { yield item }
      Lease.finish(daemons, queues, :ack, Majority::V1::AckRequest.new(queue:, leases: [lease]), ttl)
    rescue StandardError => e
      warn "item #{item.id} failed: #{e.full_message(highlight: false)}"
      nack = lease.merge(reason: e.is_a?(JobFailure) ? e.message.dump[0, 1000] : e.class.to_s) # dump gives UTF-8
      nack.update(without_attempt: true, delay: { seconds: 0 }) if stopping.call
      details = [*e.backtrace.first(15), "The message is in the log of the worker #{consumer}"]
      nack.update(details: details.join("\n").force_encoding('UTF-8').scrub)
      nack.update(e.fields) if e.is_a?(JobFailure)
      Lease.finish(daemons, queues, :nack, Majority::V1::NackRequest.new(queue:, items: [nack]), ttl)
    end
  end
end

def extend_item(daemons, queue, lease, ttl, deadline)
  request = Majority::V1::QueueServiceExtendRequest.new(queue:, leases: [lease])
  answer, sent = daemons.call(Majority::V1::QueueService, :extend, request, ttl / 6.0, deadline)
  result = answer.results.first
  raise GRPC::FailedPrecondition, result.ended.to_s unless result.extended

  Lease.stop_time(sent, result.extended.remaining)
end
