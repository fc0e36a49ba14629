# frozen_string_literal: true

module Queen
  # Passes messages through config.queen.codec. All of queen's libraries store the result as
  # {"queen_codec": NAME, "json": BASE64}, or with "bytes" instead of "json".
  module Envelope
    NAME = "queen_codec"
    FORMS = [["json", NAME], ["bytes", NAME]].freeze

    class << self
      # Takes and returns the field of queen.enqueue_many that has the content: message or payload.
      def seal(content)
        codec = Configuration.codec or return content
        bytes = content[:payload]&.unpack1("m0")
        encoded = codec.encode(bytes || Codec.generate(content[:message]).b)
        return content if encoded.nil?
        raise EncodeError, "the codec must return a string or nil, not #{encoded.class}" unless encoded.is_a?(String)

        { message: { NAME => codec.name, (bytes ? "bytes" : "json") => [encoded].pack("m0") } }
      end

      # Returns the value of a JSON message and nil, or nil and the bytes.
      def unseal(message)
        return [message, nil] unless sealed?(message)

        bytes = decode(message)
        message.key?("bytes") ? [nil, bytes] : [parse(message, bytes), nil]
      end

      # The same for a call that only looks, and so shows what it cannot decode.
      def peek(message)
        unseal(message)
      rescue Verdict
        [message, nil]
      end

      # Decodes the columns of queen.job.
      def peek_job(job)
        message, bytes = peek(job["message"])
        result, result_bytes = peek(job["result"])
        job.merge("message" => message, "payload" => bytes ? "\\x#{bytes.unpack1('H*')}" : job["payload"],
                  "result" => result_bytes || result)
      end

      def sealed?(message)
        message.is_a?(Hash) && message.size == 2 && FORMS.include?(message.keys.sort) && message.values.all?(String)
      end

      private

      # The server gets only the class of the codec's error, whose message may quote a key or the plaintext.
      def decode(message)
        bytes = codec_for(message).decode(unpack(message))
        bytes.is_a?(String) ? bytes.b : raise(failure(message, "decode has returned #{bytes.class}"))
      rescue Retry, Postpone, DecodeError, SetupError
        raise
      rescue StandardError, ScriptError, SystemStackError => e
        raise failure(message, "decode has raised #{e.class}")
      end

      def codec_for(message)
        codec = Configuration.codec or raise failure(message, "config.queen.codec is not set")
        codec.name == message[NAME] ? codec : raise(failure(message, "config.queen.codec is #{codec.name.inspect}"))
      end

      def unpack(message)
        (message["json"] || message["bytes"]).unpack1("m0")
      rescue ArgumentError
        raise failure(message, "it is not valid Base64")
      end

      def parse(message, bytes)
        raise EncodingError unless bytes.force_encoding(Encoding::UTF_8).valid_encoding?

        Codec.parse(bytes)
      rescue JSON::ParserError, EncodingError, SystemStackError
        raise failure(message, "the result is not valid JSON"), cause: nil
      end

      def failure(message, reason)
        DecodeError.new("could not decode the message with the codec #{message[NAME][0, 100].inspect}: #{reason}")
      end
    end
  end
end
