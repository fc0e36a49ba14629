# frozen_string_literal: true

require "net/http"

# See shop.sql.
class Order < ActiveRecord::Base
  def charge!(key) = pay("charge", key)
  def invoice! = act("invoice")
  def check_fraud! = act("fraud")
  def remind! = act("remind")
  def ship! = act("ship")
  def refund!(key) = pay("refund", key)

  private

  def pay(step, key)
    service = ENV.fetch("PAYMENTS", nil)
    act(step, key, service && Net::HTTP.post(URI("#{service}/#{step}/#{id}/#{key}"), ""))
  end

  def act(step, key = nil, response = nil)
    call = Order.sanitize_sql(["SELECT act(?, ?, ?, ?)", id, step, key, response&.code])
    outcome = Order.uncached { Order.connection.select_value(call) }
    response&.value # raises unless it is a success
    raise OutOfStock, "no blue ones" if outcome == "out of stock"
    raise "a passing error" if outcome == "error"
  end
end
