# frozen_string_literal: true

# Does what the test has put into .script.
class ScriptConsumer < Queen::Consumer
  consumes "orders", group: "billing"

  cattr_accessor :script, default: ->(message) { Note.create!(text: message) }

  def consume(message)
    instance_exec(message, &script)
  end

  alias consume_batch consume
end
