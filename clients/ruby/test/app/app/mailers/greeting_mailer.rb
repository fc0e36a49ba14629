# frozen_string_literal: true

class GreetingMailer < ActionMailer::Base
  def hello(name)
    mail(from: "shop@example.com", to: params[:to], subject: "Hello, #{name}", body: "")
  end
end
