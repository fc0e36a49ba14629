class Reverse:
    name = "reverse"

    def encode(self, data):
        return data[::-1]

    decode = encode
