# frozen_string_literal: true

require 'securerandom'
require 'majority/v1/queue_services_pb'
require_relative 'daemons'

# Adds an item to a queue. If the time runs out, the item may or may not be there.
def put(daemons, queue, text, id: SecureRandom.uuid, group: nil)
  # Every try has the same item id, so only one of them puts it.
  request = Majority::V1::PutRequest.new(queue:, items: [{ id:, group:, text: }.compact])
  daemons.call(Majority::V1::QueueService, :put, request, 2, Daemons.now + 30)
end
