# frozen_string_literal: true

module Queen
  # Calls a block when the first of some transactions commits, unless one of them or a savepoint rolls back before.
  #
  # It poses as a record. Rails has callbacks for transactions only from 7.2 on, and skips them if a record's
  # after_commit raises, which would lose the job of data that has committed.
  class AfterCommit
    def initialize(connections, partly_committed:, &block)
      @connections = connections
      @partly_committed = partly_committed
      @block = block
      connections.each { |connection| connection.add_transaction_record(self) }
    end

    def trigger_transactional_callbacks? = true

    # Goes before the records, whose callbacks may be slow, need the job's id, or push the next message.
    def before_committed!
      return if @in_front || !@block

      @connections.filter_map { |connection| connection.current_transaction.try(:records) }.each do |records|
        own, others = records.partition { |record| record.is_a?(AfterCommit) }
        own.each { |each| each.in_front = true if each.connections == @connections }
        records.replace(own + others)
      end
    end

    # Without should_run_callbacks an error is on its way already, and another would keep the rest from being called.
    def committed!(should_run_callbacks: true)
      take_block&.call
    rescue StandardError => e
      Notice.write(:error, "a transaction has committed, but its job or message could not be sent: #{e.message}")
      should_run_callbacks ? raise : Notice.report(e)
    end

    def rolledback!(**)
      return unless take_block && @partly_committed

      Notice.write(:warn, "a job or message is dropped: its inner transaction has committed, but an outer one has not")
    end

    protected

    attr_reader :connections
    attr_writer :in_front

    private

    def take_block
      @block.tap { @block = nil }
    end
  end
end
