# frozen_string_literal: true

require 'grpc'

# Calls one daemon, and moves on to the next when it fails. All times are in seconds.
class Daemons
  PAUSE = 0.2
  MAY_PASS = [GRPC::Unavailable, GRPC::DeadlineExceeded, GRPC::ResourceExhausted,
              GRPC::Cancelled, GRPC::Unknown, GRPC::Internal].freeze

  def self.now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

  def initialize(addresses)
    @channels = addresses.map { |address| GRPC::Core::Channel.new(address, {}, :this_channel_is_insecure) }
  end

  # Repeats a request until a daemon answers or refuses it, or until the deadline on the clock of `Daemons.now`. The
  # timeout is for each try. Returns the answer, and when the last try was sent.
  def call(service, method, request, timeout, deadline = Float::INFINITY)
    sent = Daemons.now
    stub = service::Stub.new('', nil, channel_override: @channels.first)
    metadata ||= {}
    limit = Time.now + [timeout, deadline - sent].min
    operation = stub.public_send(method, request, deadline: limit, metadata:, return_op: true)
    answer = operation.execute
    # A call for one item can have its error inside the answer.
    error = answer.results.first.error if answer.respond_to?(:results)
    raise GRPC::BadStatus.new_status_exception(error.code, error.message, operation.trailing_metadata) if error

    [answer, sent]
  rescue *MAY_PASS => e
    raise if Daemons.now + PAUSE >= deadline

    # After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
    metadata.update(e.metadata.slice('majorityd-recovery'))
    warn "#{method}: #{e.details}; trying again"
    @channels = @channels.rotate
    sleep PAUSE
    retry
  rescue GRPC::BadStatus => e
    raise e.class.new([e.metadata['majorityd-reason'], e.details].compact.join(': '), e.metadata), cause: nil
  end
end
