# frozen_string_literal: true

require_relative "../config/environment"
require "rails/test_help"

class ParallelTest < ActiveSupport::TestCase
  include Queen::TestHelper

  parallelize workers: 2

  4.times do |number|
    test "job #{number} runs in the test's own database" do
      NoteJob.set(wait: 1.day).perform_later("note #{number}")
      perform_queen_jobs(scheduled: true)
      assert_equal ["note #{number}"], Note.pluck(:text)
    end
  end
end
