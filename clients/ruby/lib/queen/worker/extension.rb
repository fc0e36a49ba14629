# frozen_string_literal: true

module Queen
  class Worker
    # Checks that the database has the version of queen that the worker needs.
    module Extension
      NEEDED = "2.0"
      QUERY = "SELECT current_database() AS database, " \
              "(SELECT extversion FROM pg_extension WHERE extname = 'queen') AS version"

      # The worker waits for the update, unless it runs a burst.
      class Outdated < SetupError; end

      def self.check(session)
        database, version = session.query(QUERY).first.values_at("database", "version")
        raise SetupError, "database #{database.inspect} lacks the extension queen. #{Database::INSTALL}" unless version
        return if Gem::Version.new(version) >= Gem::Version.new(NEEDED)

        raise Outdated, %(extension "queen" has version #{version}, but this library needs #{NEEDED}. ) +
                        Database::UPDATE
      end
    end
  end
end
