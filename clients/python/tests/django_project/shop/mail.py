from django.core.mail.backends.base import BaseEmailBackend


class PrintSubject(BaseEmailBackend):
    def send_messages(self, messages):
        for message in messages:
            print("mail:", message.subject, flush=True)
        return len(messages)
