# frozen_string_literal: true

module Queen
  # What a saved error keeps of an instance variable. No reader of an application's object is called, since it might
  # run a query, read from a socket, or give away private data.
  module StepField
    # A failure that is too large to save would stop the job. That of a statement has all its values.
    LONGEST = 100_000
    LONGEST_PART = 4000
    PARTS = %w[status status_code code reason message header headers body].freeze
    SECRET = /auth|cookie|token|secret|key/i
    DIAGNOSTICS = [PG::PG_DIAG_SQLSTATE, PG::PG_DIAG_CONSTRAINT_NAME, PG::PG_DIAG_TABLE_NAME,
                   PG::PG_DIAG_COLUMN_NAME].freeze
    Diagnostics = Struct.new(:fields) { def error_field(code) = fields[code] }

    class << self
      def dump(name, value)
        secret = Credentials.name?(name)
        return { set: pack(value.to_a, secret:) } if value.is_a?(Set)
        return { diagnostics: pack(DIAGNOSTICS.index_with { value.error_field(_1) }) } if value.is_a?(PG::Result)

        value = without_credentials(value) if name == :@response && value.is_a?(Hash)
        packed = pack(value, secret:)
        packed.nil? && %i[@response @io].include?(name) ? response(value) : { value: packed }
      end

      def read(stored)
        kind, value = stored.slice("value", "set", "diagnostics", "response", "http").first
        case (value = StepResult.unpack(value)) && kind
        when "set" then value.to_set
        when "diagnostics" then Diagnostics.new(value)
        when "response" then Struct.new(*value.keys.map(&:to_sym)).new(*value.values)
        when "http" then http_response(value)
        else value
        end
      end

      private

      # The size comes first, since masking a large value takes long.
      def pack(value, longest = LONGEST, secret: false)
        return if Codec.generate(StepResult.json(StepResult.pack(value) { nil })).bytesize > longest

        StepResult.json(StepResult.pack(Credentials.withhold(value, secret)) { nil })
      rescue StandardError, SystemStackError
        nil
      end

      # Faraday's response is a hash, which also has the request.
      def without_credentials(response)
        cleaned = response.slice(:headers, :request).select { |_, part| part.is_a?(Hash) }.to_h do |name, part|
          [name, name == :request ? without_credentials(part) : part.reject { |key, _| SECRET.match?(key.to_s) }]
        end
        response.merge(cleaned)
      end

      # A hash, as of Faraday, comes here if it is too large or has binary text.
      def response(object)
        parts = PARTS.index_with do |name|
          part = object.is_a?(Hash) ? object[name.to_sym] : object.instance_variable_get("@#{name}")
          part = part.reject { |key, _| SECRET.match?(key) } if part.is_a?(Hash)
          pack(part, LONGEST_PART)
        end.compact
        kind = defined?(Net::HTTPResponse) && object.is_a?(Net::HTTPResponse) ? :http : :response
        return { value: pack(StepResult.unpack(parts).symbolize_keys) } if object.is_a?(Hash)

        parts.empty? ? {} : { kind => parts }
      end

      # Code tells these apart by their class, which the status selects.
      def http_response(parts)
        require "net/http"
        code = parts["code"]
        kind = Net::HTTPResponse::CODE_TO_OBJ[code] || Net::HTTPResponse::CODE_CLASS_TO_OBJ[code[0]]
        (kind || Net::HTTPUnknownResponse).new("1.1", code, nil).tap do |response|
          { **parts.slice(*PARTS), read: true }.each { |name, part| response.instance_variable_set("@#{name}", part) }
        end
      end
    end
  end
end
