# frozen_string_literal: true

# Works until somebody writes the note "open".
class GateJob < ActiveJob::Base
  queue_as :gates

  def perform
    Note.create!(text: "begun")
    sleep 0.03 until Note.uncached { Note.exists?(text: "open") }
    Note.create!(text: "ended")
  end
end
