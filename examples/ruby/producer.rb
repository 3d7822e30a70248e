# frozen_string_literal: true

require 'securerandom'
require 'majority/v1/queue_services_pb'
require_relative 'daemons'

# Adds an item to a queue. If the time runs out, the item may or may not be there.
# Raises GRPC::FailedPrecondition if the id is that of an item that was recently cancelled or purged, or has expired.
def put(daemons, queue, text, id: SecureRandom.uuid, group: nil)
  # Every try has the same item id, so only one of them puts it.
  request = Majority::V1::PutRequest.new(queue:, items: [{ id:, group:, text: }.compact])
  answer, _, is_repeat = daemons.call(Majority::V1::QueueService, :put, request, 2, Daemons.now + 30)
  # A repeat may find the item that an earlier try has stored.
  return answer if is_repeat || %i[ITEM_ENDING_UNSPECIFIED ITEM_ENDING_ACKED].include?(answer.results.first.put.ending)

  raise GRPC::FailedPrecondition, "ITEM_REMOVED: nothing was put, because item #{id} was removed: use another id"
end
