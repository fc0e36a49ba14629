# frozen_string_literal: true

class NoteJob < ActiveJob::Base
  def perform(text)
    Note.create!(text:)
  end
end
