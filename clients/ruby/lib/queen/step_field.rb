# frozen_string_literal: true

module Queen
  # What a saved error keeps of an instance variable: whatever a step can return, sets, and the readers of other
  # objects, within bounds and without credentials.
  class StepField
    # A failure that is too large to save would stop the job. That of a statement has all its values.
    LONGEST = 100_000
    # A field that is too large is tried again with only such texts, so that a status outlasts a long body.
    SHORT = 1000
    OBJECT_DEPTH = 2
    SECRET = /\A@?req(uest(_headers|_body)?)?\z|authoriz|cookie|passw|secret|credential|api.?key|[-_]token\z/i
    # An object's readers may also lead to a client, its settings, or the values of a statement.
    PRIVATE = /token|key|auth|ur[il]|env|conn|client|config|option|session|socket|logger|bind|param/i
    # Responses often compute these.
    GETTERS = %w[status code headers body message].freeze
    MARK = "$queen_field"

    # Stands for an object that is not built again. It answers the readers that were saved.
    class Kept
      def initialize(classes, fields)
        @classes = classes
        @fields = fields
      end

      def [](name) = @fields[name.to_s]
      def is_a?(kind) = @classes.include?(kind.name) || super
      def inspect = "#<saved #{@classes.first} #{@fields}>"
      def respond_to_missing?(name, _) = @fields.key?(name.to_s)

      # A reader with an argument, such as error_field, has a table of answers.
      def method_missing(name, *arguments)
        @fields.key?(name.to_s) ? arguments.inject(self[name], :[]) : super
      end

      alias kind_of? is_a?
    end

    class << self
      # Returns a hash with the :value, or nil.
      def dump(name, value)
        return if SECRET.match?(name)

        [LONGEST, SHORT].lazy.map { new(_1).dump(name, value) }.find { Codec.generate(_1).bytesize <= LONGEST }
      end

      def read(stored) = revive(StepResult.unpack(stored))

      private

      def revive(value)
        case value
        when Array then value.map { revive(_1) }
        when ActiveSupport::HashWithIndifferentAccess then value.transform_values { revive(_1) }
        when Hash then value.key?(MARK) ? build(*revive(value[MARK])) : value.transform_values { revive(_1) }
        else value
        end
      end

      def build(kind, *parts)
        case kind
        when "set" then parts.to_set
        when "headers" then Hash.new { |all, name| all.find { _1.first.casecmp?(name.to_s) }&.last }.update(*parts)
        when "http" then http_response(*parts)
        else Kept.new(*parts)
        end
      end

      # Code tells these apart by their class, which the status selects.
      def http_response(version, code, message, headers, body)
        require "net/http"
        kind = Net::HTTPResponse::CODE_TO_OBJ[code] || Net::HTTPResponse::CODE_CLASS_TO_OBJ[code[0]]
        (kind || Net::HTTPUnknownResponse).new(version, code, message).tap do |response|
          headers.each { |name, values| response.add_field(name, values.compact) }
          response.instance_variable_set(:@read, true)
          response.body = body
        end
      end
    end

    def initialize(longest_text)
      @longest_text = longest_text
      @count = 0
    end

    def dump(name, value)
      { value: StepResult.json(StepResult.pack(keep(value, PRIVATE.match?(name) ? 0 : OBJECT_DEPTH)) { nil }) }
    end

    private

    # The depth is how many objects may yet lie inside each other.
    def keep(value, depth)
      raise EncodeError, "the field is too large" if (@count += 1) > LONGEST / 2

      case value
      when String then keep_text(value)
      when Float then value if value.finite?
      when Array then value.map { keep(_1, depth) }
      when Set then mark("set", *keep(value.to_a, depth))
      when Hash then keep_hash(value, depth)
      else value.tap { StepResult.pack(value) { return keep_object(value, depth) } }
      end
    end

    def keep_text(value)
      text = Codec.utf8(value)
      text if text.bytesize <= @longest_text && text.valid_encoding? && !text.include?("\0")
    end

    def keep_hash(hash, depth)
      kept = hash.to_h.reject { |key, _| SECRET.match?(key.to_s) }.transform_values { keep(_1, depth) }
      return kept.with_indifferent_access if hash.is_a?(ActiveSupport::HashWithIndifferentAccess)

      ignores_case?(hash) ? mark("headers", kept) : kept
    end

    def ignores_case?(hash)
      !hash.instance_of?(Hash) && hash.any? && hash.keys.all? { _1.is_a?(String) && hash.key?(_1.swapcase) }
    end

    # A model's attributes may be secret.
    def keep_object(object, depth)
      return if depth.zero? || object.is_a?(ActiveModel::Validations)
      return keep_response(object) if defined?(Net::HTTPResponse) && object.is_a?(Net::HTTPResponse)

      fields = object.is_a?(PG::Result) ? diagnostics(object) : readers(object, depth)
      mark("object", object.class.ancestors.grep(Class).filter_map(&:name), fields) if fields.any?
    end

    # Its method body would read from the socket.
    def keep_response(response)
      body = response.instance_variable_get(:@body)
      parts = [response.http_version, response.code, response.message, response.to_hash, (body if body.is_a?(String))]
      mark("http", *keep(parts, 0))
    end

    def diagnostics(result)
      table = keep(PG.constants.grep(/\APG_DIAG_/).map { PG.const_get(_1) }.index_with { result.error_field(_1) }, 0)
      { "error_field" => table, "result_error_field" => table }
    end

    def readers(object, depth)
      names = [*object.instance_variables, *object.class.try(:members)].map { _1.to_s.delete_prefix("@") } | GETTERS
      names.grep_v(SECRET).grep_v(PRIVATE).select { reader?(object, _1) }.each_with_object({}) do |name, fields|
        fields[name] = keep(object.public_send(name), depth - 1)
      rescue StandardError
        next
      end
    end

    def reader?(object, name) = object.respond_to?(name) && !Object.method_defined?(name)
    def mark(*parts) = { MARK => parts }
  end
end
