# frozen_string_literal: true

require "test_helper"

# Active Record's migrations change a captured table under writes.
class CaptureTest < QueenTest
  COPIES = File.expand_path("../../../test/clients/copies.sql", __dir__)

  setup do
    migrate do
      create_table(:catalog_product, id: :serial) do |table|
        table.string :title, null: false
        table.integer :price
      end
      execute File.read(COPIES)
    end
  end

  teardown { migrate { execute "DROP SCHEMA copies CASCADE; DROP TABLE IF EXISTS catalog_product, articles" } }

  test "the copies of an old and a new consumer follow each migration" do
    assert_copied { add_column :catalog_product, :stock, :integer, default: 5, null: false }
    assert_copied { rename_column :catalog_product, :title, :name }
    assert_copied { change_column :catalog_product, :id, :bigint }
    assert_copied { change_column :catalog_product, :price, :decimal, precision: 12, scale: 2, using: "price / 4.0" }
    assert_copied { rename_table :catalog_product, :articles }
    assert_copied { remove_column :articles, :stock }
    assert_copied { connection.disable_referential_integrity { execute "DELETE FROM articles WHERE id = 3" } }
    assert_equal '{"id": 1, "name": "product 1", "price": 0.25, "title": "product 1"}',
                 value("SELECT content::text FROM copies.whole WHERE id = 1")

    %w[whole old new].each { |copy| sql("DELETE FROM copies.#{copy} WHERE id = 1") }
    assert_equal "whole old new", faults
  end

  private

  # In a transaction, as by db:migrate.
  def migrate(&)
    migration = Class.new(ActiveRecord::Migration::Current) { define_method(:change, &) }.new("Change")
    migration.suppress_messages { ActiveRecord::Base.transaction { migration.migrate(:up) } }
  end

  # Each migration is checked by itself, because the next would send the rows again.
  def assert_copied(&change)
    under_writes { migrate(&change) }
    assert_equal "", faults, "after the migration in line #{change.source_location.last}"
  end

  def under_writes
    done = false
    writer = Thread.new { sql("SELECT FROM copies.write(), pg_sleep(0.005)") until done }
    await_writes
    yield
    await_writes
  ensure
    done = true
    writer.join
  end

  def await_writes
    goal = value("SELECT last_value + 10 FROM copies.writes")
    eventually { value("SELECT last_value > ? FROM copies.writes", goal) }
  end

  def faults
    eventually { value("SELECT copies.have_caught_up()") }
    value("SELECT copies.faults()")
  end
end
