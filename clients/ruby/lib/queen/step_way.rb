# frozen_string_literal: true

module Queen
  # Compares the steps and waits that one run comes to with those of earlier runs.
  class StepWay
    ADVICE = "Branch only on what a saved error keeps, put conditions that steps change inside steps, " \
             "and guard new or removed steps with had_passed?. Then retry the job."
    # How often one thread pauses for another, which may still be on its way.
    PAUSES = 100

    def initialize(calls, guard)
      @calls = calls
      @guard = guard
      @visited = Set.new
      @expected = {}
      @passed = {}
      @uncommitted = []
    end

    def visit(name, round = 1)
      @visited << [name, round]
      @expected.delete([name, round])
      @uncommitted.slice!(0..).each { store(_1, @passed.fetch(_1)) } if @uncommitted.any?
    end

    def visited?(name, round) = @visited.include?([name, round])

    # Notes where earlier runs went after this failure.
    def expect(failed, places)
      places.each { |place| @expected[place] ||= failed unless visited?(*place) }
    end

    # Comes before anything new: a step, a wait, or without a name the job's end.
    def check(name = nil, round = 1)
      PAUSES.times { sleep 0.01 if @expected.any? } if @expected.any? && @guard.branch?
      place, failed = @expected.first
      return unless place

      @guard.refuse %(after the failure of step "#{failed}", an earlier run went on to #{label(*place)}, ) +
                    "but this one to #{name ? label(name, round) : 'its end'}\n#{ADVICE}"
    end

    def passed?(name)
      @passed.fetch(name) do
        @passed[name] = @calls.passed.fetch(name) { store(name, @calls.last ? !visited?(*@calls.last) : false) }
      end
    end

    private

    def label(name, round) = round > 1 ? %("#{name}##{round}") : %("#{name}")

    # A rollback would lose the answer, so the next step or wait stores it again.
    def store(name, replaying)
      @calls.store_passed(name, replaying).tap { @uncommitted << name if Pools.in_transaction.any? }
    end
  end
end
