# frozen_string_literal: true

module Queen
  # A message of a log, as consume_batch gets it. The body is what consume would get.
  Message = Struct.new(:body, :partition, :offset, :headers, # rubocop:disable Lint/StructNewOverride
                       :message_id, :idempotency_key, :attempt, keyword_init: true)
end
