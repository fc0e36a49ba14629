# frozen_string_literal: true

module Queen
  # The value of a step, a signal or a job. It is plain JSON, since a flow may have jobs in any language.
  module Result
    class << self
      def dump(value)
        Codec.generate(Envelope.seal({ message: Codec.plain(value) }).fetch(:message)) unless value.nil?
      rescue SystemStackError
        raise EncodeError, "the #{value.class} contains itself, which JSON cannot", cause: nil
      end

      # The work has been done by now. A retry would do it again, and fail in the same way.
      def dump_or_fail(value, what)
        dump(block_given? ? yield(brief(value)) : brief(value))
      rescue EncodeError => e
        raise Fail, "the result of #{what} cannot be stored: #{e.message}"
      rescue SystemStackError
        raise Fail, "the result of #{what} cannot be stored: it contains itself", cause: nil
      end

      def read(stored)
        value, bytes = Envelope.unseal(stored)
        bytes || value
      end

      # Decodes the column "result" for a call that only looks.
      def peek(row)
        value, bytes = Envelope.peek(row["result"])
        row.merge("result" => bytes || value)
      end

      private

      # Many blocks end by sending a job or a mail, whose JSON would have whole records and binary attachments.
      def brief(value)
        return if value.is_a?(StepResult::Unsaved)
        return value.provider_job_id if value.is_a?(ActiveJob::Base)

        defined?(::Mail::Message) && value.is_a?(::Mail::Message) ? value.message_id : value
      end
    end
  end
end
