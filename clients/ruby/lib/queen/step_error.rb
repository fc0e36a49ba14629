# frozen_string_literal: true

module Queen
  # Stores the error of a step, and builds one that a rescue clause takes for the same.
  module StepError
    class << self
      def dump(error, *causes)
        Result.dump({ **describe(error), causes: causes.first(Outcome::CAUSES).map { describe(_1) } })
      end

      # Only raise can set a cause.
      def restore(saved)
        [saved, *saved["causes"]].reverse.inject(nil) do |cause, each|
          raise build(each), cause: cause
        rescue StandardError => e
          e
        end
      end

      private

      def describe(error)
        fields = error.instance_variables.to_h { [_1.to_s, field(_1, error.instance_variable_get(_1))] }
        classes = error.class.ancestors.grep(Class).select { _1 <= StandardError }.filter_map(&:name)
        { error: Credentials.mask(Outcome.summary(error)), classes:, fields: }
      end

      # Of an invalid model, the attributes are left out, since they may be secret.
      def field(name, value)
        stored = StepField.dump(name, value)
        return stored unless value.is_a?(ActiveModel::Validations)

        errors = value.errors.map { [_1.attribute, _1.type, _1.message] }
        { **stored, model: value.class.to_s, errors: StepResult.json(errors) }
      rescue StandardError, SystemStackError
        {}
      end

      def build(saved)
        kind = Array(saved["classes"]).lazy.filter_map { find(_1, StandardError) }.first || Error
        message = saved["error"].delete_prefix("#{kind}: ")
        # The arguments of initialize are unknown. But rescue tells system errors by their number.
        error = kind.allocate
        SystemCallError.instance_method(:initialize).bind_call(error) if kind < SystemCallError
        error = error.exception(message)
        saved["fields"]&.each { |name, stored| error.instance_variable_set(name, revive(stored)) }
        # The class's own message may need a field that was not kept.
        Outcome.summary(error) == "#{kind}: #{message}" ? error : with_message(error, message)
      end

      def revive(stored)
        value = StepField.read(stored)
        model = find(stored["model"], ActiveModel::Validations) or return value
        value ||= model < ActiveRecord::Base ? model.new : model.allocate
        stored["errors"].each { |name, type, message| with_message(value.errors.add(name, type.to_sym), message) }
        value
      rescue Error # it has a class that is gone
        nil
      end

      # A deployment may have renamed the class.
      def find(name, base) = name&.safe_constantize.then { _1 if _1.is_a?(Class) && _1 <= base }
      def with_message(error, message) = error.tap { _1.define_singleton_method(:message) { message } }
    end
  end
end
