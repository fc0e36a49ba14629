# frozen_string_literal: true

class CreateShop < ActiveRecord::Migration[6.1]
  def change
    enable_extension "queen"
    create_table(:notes) { |table| table.text :text }
  end
end
