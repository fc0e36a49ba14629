# frozen_string_literal: true

module Queen
  class Worker
    # The thread in which a slot's handlers run. A new thread costs as much as a short job, so it is used again, after
    # clearing what the last handler has left in thread and fiber variables.
    class Runner
      # Ruby gives such a thread an eighth of the usual time slice. The loop waits for each busy thread several times in
      # each statement.
      PRIORITY = -3
      # Some libraries, such as concurrent-ruby, free what those variables referred to only when the thread is gone.
      MOST_RUNS = 100

      attr_reader :thread, :fiber

      # Calls the block until it returns false, and posts to +news+ at its end. The thread inherits the mask, so an
      # interrupt reaches only the application's code, and not Rails' cleanup.
      def initialize(name, news, &step)
        Thread.handle_interrupt(Interrupt => :never) do
          @thread = Thread.new do
            serve(name, &step)
          ensure
            @ended = true
            news.post
          end
        end
      end

      def ended? = @ended || false

      private

      def serve(name)
        @thread = Thread.current
        @fiber = Fiber.current
        inherited = [thread, fiber].index_with(&:instance_variables)
        storage = fiber.try(:storage).to_h
        MOST_RUNS.times do
          thread.name = name unless thread.name == name
          thread.priority = PRIORITY
          break unless yield self

          clear_variables(storage)
          clear_attributes(inherited)
        end
      end

      def clear_variables(storage)
        thread.keys.each { |key| thread[key] = nil } # rubocop:disable Style/HashEachMethods
        thread.thread_variables.each { |key| thread.thread_variable_set(key, nil) }
        fiber.try(:storage)&.each_key { |key| Fiber[key] = storage[key] }
      end

      # Rails keeps its state, such as Time.zone, in an attribute of the thread or fiber.
      def clear_attributes(inherited)
        inherited.each do |owner, names|
          (owner.instance_variables - names).each { |name| owner.instance_variable_set(name, nil) }
        end
      end
    end
  end
end
