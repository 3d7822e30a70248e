# frozen_string_literal: true

require 'grpc'

# Calls one daemon, and moves on to the next when it fails. All times are in seconds.
class Daemons
  PAUSE = 0.2
  MAY_PASS = [GRPC::Unavailable, GRPC::DeadlineExceeded, GRPC::ResourceExhausted,
              GRPC::Cancelled, GRPC::Unknown, GRPC::Internal].freeze
  UNSENT = /\A(failed to connect to all addresses|DNS resolution failed|errors resolving)/
  # These reasons hold for all tries of a call.
  DECIDED = %w[LEASE_LOST PRECONDITION_FAILED FENCED NOT_AN_INTEGER INTEGER_OVERFLOW REQUEST_ID_REUSED].freeze

  def self.now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

  def initialize(addresses)
    @channels = addresses.map { |address| GRPC::Core::Channel.new(address, {}, :this_channel_is_insecure) }
  end

  # Repeats a request until a daemon answers or refuses it, or until the deadline on the clock of `Daemons.now`. The
  # timeout is for each try. Returns the answer, when the last try was sent, and whether an earlier one may have been
  # applied. Once `stopping` returns true, it begins no further try, and returns nil.
  def call(service, method, request, timeout, deadline = Float::INFINITY, stopping: nil)
    return if stopping&.call

    sent = Daemons.now
    stub = service::Stub.new('', nil, channel_override: @channels.first)
    metadata ||= {}
    limit = Time.now + [timeout, deadline - sent].min
    operation = stub.public_send(method, request, deadline: limit, metadata:, return_op: true)
    answer = operation.execute
    check_batch(answer, operation.trailing_metadata)
    [answer, sent, metadata.key?('majorityd-repeat')]
  rescue GRPC::BadStatus => e
    # After a try that may have been applied, all others must say that they are repeats.
    metadata['majorityd-repeat'] = 'true' unless e.metadata['majorityd-outcome'] == 'not-applied' || UNSENT =~ e.details
    may_pass = MAY_PASS.include?(e.class) && !e.metadata['majorityd-final']
    may_pass = false if metadata['majorityd-repeat'] && lacks_id?(method, request)
    raise failure(e, metadata['majorityd-repeat']), cause: nil if !may_pass || Daemons.now + PAUSE >= deadline

    # After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
    metadata.update(e.metadata.slice('majorityd-recovery')) if deadline.finite?
    warn "#{method}: #{e.details}; trying again"
    @channels = @channels.rotate
    sleep PAUSE
    retry
  end

  # A batch has its errors inside the answer. One with several entries is not repeated, because some may have succeeded.
  private def check_batch(answer, metadata)
    entries = (answer['results'] || answer['entries']).to_a
    errors = entries.each_with_index.filter_map { |entry, at| "entry #{at}: #{entry.error.message}" if entry['error'] }
    return if errors.empty?
    raise GRPC::Aborted, errors.join('; ') if entries.size > 1

    raise GRPC::BadStatus.new_status_exception(entries.first.error.code, errors.first, metadata)
  end

  # Whether a repeat could put an item twice, or write a key twice.
  private def lacks_id?(method, request)
    parts = %i[put set batch_set delete increment touch].include?(method) ? request['items'] || [request] : []
    parts.any? { |part| (part['id'] || part['request_id']).empty? }
  end

  private def failure(error, in_doubt)
    reason = error.metadata['majorityd-reason']
    message = [reason, error.details].compact.join(': ')
    return error.class.new(message, error.metadata) if !in_doubt || DECIDED.include?(reason)

    GRPC::Unknown.new("the call may have been applied: #{message}")
  end
end
