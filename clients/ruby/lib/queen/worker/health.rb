# frozen_string_literal: true

module Queen
  class Worker
    # Answers an orchestrator's GET /live and GET /ready at the address in QUEEN_HEALTH.
    class Health
      ADDRESS = /\A(?:(?:\[(?<host>[^\]]+)\]|(?<host>[^:]*)):)?(?<port>\d{1,5})\z/
      STATUSES = { 200 => "OK", 404 => "Not Found", 405 => "Method Not Allowed", 503 => "Service Unavailable" }.freeze
      MOST_CLIENTS = 32
      LONGEST_REQUEST = 8192

      def initialize(address, loop)
        @loop = loop
        @requests = {}
        @servers = listen(address)
        @thread = Thread.new { serve while @servers.any? }
        @thread.name = "queen-health"
      end

      def close
        @thread.kill.join(1)
        [*@servers, *@requests.keys].each(&:close)
      end

      private

      def listen(address)
        parts = ADDRESS.match(address.scrub)
        unless parts && parts[:port].to_i.between?(1, 65_535)
          raise SetupError, "QUEEN_HEALTH must be PORT or HOST:PORT, not #{address.inspect}"
        end

        Socket.tcp_server_sockets(parts[:host].presence, parts[:port].to_i)
      rescue SystemCallError, SocketError => e
        raise SetupError, "cannot listen at QUEEN_HEALTH=#{address}: #{e.message}"
      end

      def serve
        readable, = IO.select(@servers + @requests.keys)
        readable.each { |socket| @servers.include?(socket) ? accept(socket) : read(socket) }
      end

      # Clients that send nothing make way for new ones.
      def accept(server)
        @requests[server.accept_nonblock.first] = String.new
        hang_up(@requests.keys.first) if @requests.size > MOST_CLIENTS
      rescue SystemCallError
        sleep 0.1
      end

      def read(client)
        bytes = client.read_nonblock(LONGEST_REQUEST)
        request = @requests.fetch(client) << bytes
        return unless request.match?(/\n\r?\n/) || request.size >= LONGEST_REQUEST

        client.write_nonblock(response(*request.split(/[ ?]/, 3).values_at(0, 1)))
        hang_up(client)
      rescue IOError, SystemCallError
        hang_up(client)
      end

      def hang_up(client)
        @requests.delete(client)
        client.close
      end

      def response(method, path)
        status, text = %w[GET HEAD].include?(method) ? answer(path) : [405, "use GET"]
        "HTTP/1.1 #{status} #{STATUSES.fetch(status)}\r\nContent-Type: text/plain\r\nAllow: GET, HEAD\r\n" \
          "Content-Length: #{text.bytesize + 1}\r\nConnection: close\r\n\r\n#{"#{text}\n" unless method == 'HEAD'}"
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
