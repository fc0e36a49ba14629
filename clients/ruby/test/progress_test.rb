# frozen_string_literal: true

require "test_helper"

# What continuations rely on, also with a Rails that has none.
class ProgressTest < QueenTest
  class StatefulJob < ScriptJob
    attr_accessor :state

    def serialize = super.merge("attributes" => state)
    def deserialize(data) = super.tap { self.state = data["attributes"] }
  end

  test "saved progress has all that a job serializes, but its arguments and counters stay" do
    script do |list|
      next Note.create!(text: [state, list, executions].inspect) if state

      self.state = list.pop
      queen_keep_progress
      raise Queen::Postpone.new(delay: 1.hour)
    end
    id = StatefulJob.perform_later([7]).provider_job_id
    work_off
    sql("SELECT queen.run_job('default', ?)", id)
    work_off
    assert_equal ["[7, [7], 1]"], notes
  end
end
