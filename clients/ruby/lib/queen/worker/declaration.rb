# frozen_string_literal: true

module Queen
  class Worker
    # Tells the server who the worker is and what it serves, as often as the server asks for that, and logs what the
    # server cannot do for it.
    class Declaration
      include Clock

      # The server asks for a declaration when a consumer group is missing.
      NO_GROUP = "42704"
      # Seconds for which a burst waits for a declaration that another transaction holds up.
      PATIENCE = 10

      # The sources of the last declaration. Others are not taken from, since their limits may not be in force yet.
      attr_reader :served
      # What to update, while the extension is too old.
      attr_reader :awaited_update

      def initialize(protocol, sources, slots)
        @protocol = protocol
        @sources = sources
        @slots = slots
        @complete = Set.new
        @logged = Set.new
        @started_at = now
      end

      def due? = @asked || !@sources.list.equal?(served)

      def settled?
        @repeat || now > @started_at + PATIENCE
      end

      # Makes the first declaration, unless the extension is too old.
      def introduce(session)
        Extension.check(session)
        @awaited_update = nil
        @sources.discover(session)
        declare
      rescue Extension::Outdated => e
        @awaited_update = e.message
        raise
      end

      def declare
        list = @sources.list
        result = send_declaration(list)
        check(list) unless served
        @served = list
        @asked = false
        @repeat = true if result["done"]
        @complete = list.to_set if result["done"]
        log(result)
      end

      # Reads the result of any other call. A queue that goes wrong later stops the worker only if it has no other.
      def note(result)
        @asked = true if result["declare"]
        return if result.fetch("problems").empty?

        errors = setup_errors(result)
        raise errors.first if errors.any? && errors.size >= @sources.list.size && !@sources.open?

        result.fetch("problems").each do |problem|
          sqlstate, error = problem.values_at("sqlstate", "error")
          warn_once "a queue is passed over: #{Database.advise(sqlstate, error) || error}" unless sqlstate == NO_GROUP
        end
      end

      private

      def send_declaration(list)
        declaration = { name: ENV["PGAPPNAME"].presence || "queen-jobs", host: Socket.gethostname, pid: Process.pid,
                        library: "activejob-queen", version: VERSION, slots: @slots,
                        sources: list.map { |source| describe(source) }, cron: @sources.recurring.declaration }
        options = @repeat ? { repeat: true, uptime: (now - @started_at).round(3) } : {}
        @protocol.declare(declaration.compact, **options)
      rescue PG::DataException => e
        raise SetupError, name_setting(e) unless @repeat && list.equal?(served)

        # The settings were valid at the start, so somebody else has changed the queue since.
        warn_once name_setting(e)
        { "problems" => [], "removed" => [] }
      end

      def describe(source)
        queue, group = source
        options = @sources.inventory.options_for(queue, group).to_h.transform_values do |value|
          value.is_a?(ActiveSupport::Duration) ? Codec.interval(value) : value
        end
        { queue:, group:, options: options.presence, repeat: @complete.include?(source) }.compact
      end

      def name_setting(error)
        error.result.error_field(PG::PG_DIAG_MESSAGE_PRIMARY)
             .sub(/\Acron rule "#{Recurring::PREFIX}(.*?)" of queue ".*?":/o, 'config.queen.recurring, \1:')
             .sub(/\Aqueue (?=")/, "config.queen.queue_options of ")
      end

      # At the start, a queue that the worker was told to serve and cannot is a mistake in the deployment.
      def check(list)
        error = setup_errors(@protocol.wait(list.select { |source| @sources.named?(source) }, 0)).first
        raise error if error
      end

      def setup_errors(result)
        result.fetch("problems", []).filter_map { |problem| Database.advise(*problem.values_at("sqlstate", "error")) }
      end

      def log(result)
        result.fetch("removed").each { |rule| Log.info "removed the cron rule #{rule['rule'].inspect}" }
        result.fetch("problems").each do |problem|
          queue, rule, sqlstate, error = problem.values_at("queue", "rule", "sqlstate", "error")
          what = rule ? "cron rule #{rule.inspect}" : "options of #{queue.inspect}"
          why = Database.advise(sqlstate, error) || error
          warn_once "cannot #{'yet ' unless result['done']}declare the #{what}: #{why}"
        end
      end

      def warn_once(text)
        Log.warn(text) if @logged.add?(text)
      end
    end
  end
end
