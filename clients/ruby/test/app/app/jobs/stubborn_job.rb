# frozen_string_literal: true

# Outlasts its time limit, and cannot be killed.
class StubbornJob < ActiveJob::Base
  queue_as :gates

  def perform
    Queen::Worker::Handler.grace = 0
    Thread.handle_interrupt(Object => :never) do
      queen.limit_time(0.001)
      loop { sleep }
    end
  end
end
