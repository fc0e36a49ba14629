# frozen_string_literal: true

# See shop.sql.
class Order < ActiveRecord::Base
  def charge!(key) = act("charge", key)
  def remind! = act("remind")
  def ship! = act("ship")
  def refund! = act("refund")

  private

  def act(step, key = nil)
    call = Order.sanitize_sql(["SELECT act(?, ?, ?)", id, step, key])
    outcome = Order.uncached { Order.connection.select_value(call) }
    raise OutOfStock, "no blue ones" if outcome == "out of stock"
    raise "a passing error" if outcome == "error"
  end
end
