# frozen_string_literal: true

require "test_helper"

# queen's side of continuations, with a stand-in for ActiveJob::Continuable, which Rails has only from 8.1 on.
class ProgressTest < QueenTest
  class StatefulJob < ScriptJob
    prepend Queen::JobFailures::Resumption
    attr_accessor :state, :tenant

    around_perform do |job, block|
      job.tenant = "acme"
      block.call
    ensure
      job.tenant = nil
    end
    around_perform :continue

    def continuation = Struct.new(:started?, :advanced?).new(true, true)
    def serialize = super.merge("attributes" => state, "tenant" => tenant)
    def deserialize(data) = super.tap { self.state = data["attributes"] }

    private

    def continue = yield
  end

  { "a postponement" => proc { raise Queen::Postpone.new(delay: 1.hour) },
    "a wait" => proc { queen.wait_for(:go) } }.each do |name, leave|
    test "#{name} saves all that a job serializes, but its arguments and counters stay" do
      script do |list|
        self.state = list.pop
        instance_exec(&leave)
      end
      StatefulJob.perform_later([7])
      work_off
      assert_equal [7, "acme", [[7]], 0], jobs.first["message"].values_at(*%w[attributes tenant arguments executions])
    end
  end
end
