default: &default
  adapter: postgresql
  database: <%= ENV.fetch("SHOP_DATABASE") %>
  pool: 10

development: *default
test: *default
production: *default
