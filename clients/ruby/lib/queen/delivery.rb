# frozen_string_literal: true

module Queen
  # One attempt at a job or at a message of a log. Jobs and consumers have it as +queen+.
  class Delivery
    attr_reader :queue, :message_id, :attempt, :group, :partition, :offset, :successors
    attr_accessor :idempotency_key, :retries_exhausted

    class << self
      # The delivery that this thread works on, or nil.
      def current
        Thread.current.thread_variable_get(:queen_delivery)
      end

      def with(delivery) # :nodoc:
        outer = current
        Thread.current.thread_variable_set(:queen_delivery, delivery)
        yield
      ensure
        Thread.current.thread_variable_set(:queen_delivery, outer)
      end
    end

    # Without a lease it stands in for the delivery of a job that queen did not deliver, as after perform_now.
    def initialize(row, lease = nil) # :nodoc:
      @row = row
      @lease = lease
      @queue, @message_id, @idempotency_key, @group, @partition =
        row.values_at("queue", "message_id", "idempotency_key", "consumer_group", "partition")
      @attempt = row.fetch("attempt", 1).to_i
      @offset = row["msg_offset"]&.to_i
      @successors = []
    end

    def headers
      @headers ||= Codec.parse(@row["headers"] || "{}")
    end

    def key
      headers["queen_key"]
    end

    # Whether the job was cancelled, or its lease is lost. Once this has returned true, the result no longer counts.
    def cancelled?
      @lease ? @lease.cancelled? : false
    end

    # Whether the work should end soon: it is cancelled, or its worker is stopping.
    def stopping?
      @lease ? @lease.stopping? : false
    end

    # Completes the message in the current transaction, so that the work and its completion commit together.
    def complete!
      return unless @lease
      return if @lease.completing(self) { acknowledge }

      raise Lost, "message #{message_id} is no longer this worker's"
    end

    # A retry is added in the transaction that completes this attempt, so that a crash cannot leave both. After
    # complete! it is too late for that. A retry for an error still waits: it is due only if complete! is rolled back.
    def follow_with(job, failed:) # :nodoc:
      @lease.completing? && !failed ? Successors.add(Database, job) : successors << job
    end

    def json # :nodoc:
      @row["message"]
    end

    def bytes # :nodoc:
      @row["payload"]&.unpack1("m")
    end

    def inspect
      "#<#{self.class} queue: #{queue.inspect}, message_id: #{message_id.inspect}, attempt: #{attempt}>"
    end

    private

    def acknowledge
      if offset
        Database.done?("SELECT queen.ack($1::uuid, $2::bigint) >= 0", @lease.token, offset)
      elsif successors.any?
        Database.transaction { Successors.replace(Database, self, @lease.token) }
      else
        Database.done?("SELECT queen.acknowledge($1::uuid, $2::uuid)", message_id, @lease.token)
      end
    rescue ActiveRecord::StatementInvalid => e
      raise unless e.cause.try(:result)&.error_field(PG::PG_DIAG_SQLSTATE) == "QN001"

      false
    end
  end
end
