# frozen_string_literal: true

module Queen
  class Worker
    # Translates the schedules of Solid Queue, GoodJob and sidekiq-cron into the server's. They are read with Fugit, if
    # the application has it. What the server reads by itself is never translated, and so means the same without Fugit.
    module Schedule
      NUMBERS = { **%w[sun mon tue wed thu fri sat].each_with_index.to_h,
                  **%w[jan feb mar apr may jun jul aug sep oct nov dec].each.with_index(1).to_h }.freeze
      VALUE = /\d+|#{NUMBERS.keys.join('|')}/
      ITEM = %r{\A(?:(?:\*|(#{VALUE})-(#{VALUE}))(?:/\d+)?|#{VALUE}(?:\#[1-5l])?|l)\z}
      INTERVAL = /\Aevery\s+(\d+)\s*([smhd])(?:ec|econd|in|inute|our|ay)?s?\z/i
      LONGEST_STEPS = { "s" => 0, "m" => 60, "h" => 24, "d" => 31 }.freeze

      class << self
        # Returns pairs of a rule and the time zone that the text names. "At 9:15 and 17:30" needs two.
        def read(text)
          own = native?(text.downcase) ? text : uneven_interval(text.strip)
          return [[own, nil]] if own

          parse(text.strip).map { |cron| [translate(cron) || unsupported(text), zone(cron.zone)] }
        end

        private

        def native?(text)
          fields = text.split
          return fields != ["@noon"] if text.lstrip.start_with?("@")

          fields.size == 5 && !fields[1].match?(%r{(?<!/)24}) && fields.join(",").split(",").all? { native_item?(_1) }
        end

        def native_item?(item)
          first, last = (ITEM.match(item) or return false).captures
          first.nil? || last == "sun" || NUMBERS.fetch(first, first.to_i) <= NUMBERS.fetch(last, last.to_i)
        end

        # Fugit makes "*/90" of "every 90 minutes", which is hourly.
        def uneven_interval(text)
          count, unit = INTERVAL.match(text.downcase)&.captures
          "@every #{count}#{unit}" if count && count.to_i > LONGEST_STEPS[unit]
        end

        # Fugit would take "" for every minute, and "5" for five o'clock.
        def parse(text)
          require "fugit"
          unsupported(text) if text.match?(/\S&|~/)
          crons = Fugit.parse_cron(text) || (Fugit.parse_nat(text, multi: true) if text.match?(/[a-z]/i))
          Array.wrap(crons).compact.presence or
            raise ArgumentError, "#{text.inspect} is no schedule: write \"30 2 * * *\" or \"every day at 2:30\""
        rescue LoadError
          raise ArgumentError, "#{text.inspect} is no cron rule of five fields: for others, add gem \"fugit\""
        end

        def translate(cron)
          return every_few_seconds(cron) unless cron.seconds == [0]

          days = cron.monthdays&.map { |day| ordinal(day) }
          weekdays = cron.weekdays&.map { |day, nth| weekday(day, nth) }
          fields = [cron.minutes, cron.hours, days, cron.months, weekdays]
          fields.map { |values| values&.join(",") || "*" }.join(" ") if fields.compact.flatten.all?
        end

        def weekday(day, nth)
          nth ? ordinal(nth)&.then { "#{day}##{_1}" } : day
        end

        def ordinal(number)
          { -1 => "L" }.fetch(number) { number if number.try(:positive?) }
        end

        def every_few_seconds(cron)
          seconds = cron.seconds || Array(0..59)
          steps = [*seconds, seconds.first + 60].each_cons(2).map { |one, other| other - one }.uniq
          "@every #{steps.first}s" if steps.one? && seconds.many? && cron.to_a.drop(1).none?
        end

        # The zones of whole hours have their signs reversed.
        def zone(name)
          name&.match?(/\A[+-]\d\d:?00\z/) ? format("Etc/GMT%+d", -name[0, 3].to_i) : name
        end

        def unsupported(text)
          raise ArgumentError, "queen cannot keep the schedule #{text.inspect}: use whole minutes and days such as " \
                               '15, L, fri or fri#2, or an interval such as "@every 14d"'
        end
      end
    end
  end
end
