# frozen_string_literal: true

require "webrick"

module Queen
  class Worker
    # Answers an orchestrator's GET /live and GET /ready at the address in QUEEN_HEALTH.
    class Health < WEBrick::HTTPServer
      ADDRESS = /\A(?:(?:\[(?<host>[^\]]+)\]|(?<host>[^:]*)):)?(?<port>\d{1,5})\z/
      MOST_CLIENTS = 32

      def initialize(address, loop)
        super(**endpoint(address), Logger: WEBrick::Log.new(nil, 0), AccessLog: [], ServerSoftware: "queen")
        @loop = loop
        @clients = Thread::Queue.new
        @thread = Thread.new { start }
        @thread.name = "queen-health"
      rescue SystemCallError, SocketError => e
        raise SetupError, "cannot listen at QUEEN_HEALTH=#{address}: #{e.message}"
      end

      # WEBrick's own shutdown, in a process that a job has forked, would also stop the worker's server.
      def close
        @clients.close
        hang_up until @clients.empty?
        @thread.kill.join(1)
        listeners.each(&:close)
      end

      # Clients that send nothing make way for new ones.
      def run(client)
        hang_up if (@clients << client).size > MOST_CLIENTS
        super
      end

      def service(request, response)
        status, text = %w[GET HEAD].include?(request.request_method) ? answer(request.path) : [405, "use GET"]
        response.header.update("content-type" => "text/plain", "allow" => "GET, HEAD")
        response.keep_alive = false
        response.status = status
        response.body = "#{text}\n"
      end

      private

      # Without free descriptors, WEBrick would try again at once, and take the interpreter from the jobs.
      def accept_client(server)
        super.tap { |client| sleep 0.1 unless client }
      end

      def endpoint(address)
        parts = ADDRESS.match(address.scrub)
        port = parts ? parts[:port].to_i : 0
        return { BindAddress: parts[:host].presence, Port: port } if port.between?(1, 65_535)

        raise SetupError, "QUEEN_HEALTH must be PORT or HOST:PORT, not #{address.inspect}"
      end

      def hang_up
        @clients.pop&.close
      end

      def answer(path)
        return [404, "ask for /live or /ready"] unless %w[/live /ready].include?(path)
        return [503, "the worker's loop is stuck"] unless @loop.live?
        return [503, "the database refuses the worker's login"] if @loop.refused?

        trouble = @loop.trouble if path == "/ready"
        trouble ? [503, trouble] : [200, "ok"]
      end
    end
  end
end
