package queen

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// Codec encrypts or otherwise transforms messages, results, steps and signals, so that the server never sees them.
// Codecs of the same name in queen's other libraries read what it has written. Goroutines share it.
type Codec interface {
	Name() string
	// Encode may return nil, which stores the message as it is.
	Encode(plain []byte) ([]byte, error)
	// Decode may return an error of [Postpone] or [RetryIn], as when a key service is down.
	Decode(encoded []byte) ([]byte, error)
}

// content is a value as the server stores it: JSON, or else bytes in base64.
type content struct {
	json    string
	payload *string
}

// envelope is how all libraries store what a codec has encoded.
type envelope struct {
	Codec string  `json:"queen_codec"`
	JSON  *[]byte `json:"json,omitempty"`
	Bytes *[]byte `json:"bytes,omitempty"`
}

// encodeMessage stores a []byte as bytes, and anything else as JSON.
func encodeMessage(codec Codec, message any) (content, error) {
	plain, isBytes := message.([]byte)
	if !isBytes {
		encoded, err := encodeJSON(codec, message)
		return content{json: encoded}, err
	}
	if sealed, err := seal(codec, plain, true); sealed != "" || err != nil {
		return content{json: sealed}, err
	}
	return content{payload: new(base64.StdEncoding.EncodeToString(plain))}, nil
}

func encodeJSON(codec Codec, value any) (string, error) {
	plain, err := json.Marshal(value)
	if err != nil {
		return "", err
	}
	if v := reflect.Indirect(reflect.ValueOf(value)); string(plain) == "{}" && v.Kind() == reflect.Struct && !v.IsZero() &&
		!slices.ContainsFunc(reflect.VisibleFields(v.Type()), reflect.StructField.IsExported) {
		return "", fmt.Errorf("a %T has no exported fields, so it would arrive empty", value)
	}
	if sealed, err := seal(codec, plain, false); sealed != "" || err != nil {
		return sealed, err
	}
	// The server would refuse it only later, or abort the caller's transaction.
	if bytes.Contains(plain, []byte(`\u0000`)) && bytes.Contains(bytes.ReplaceAll(plain, []byte(`\\`), nil), []byte(`\u0000`)) {
		return "", errors.New("a string has a NUL, which PostgreSQL cannot store in JSON; use a []byte")
	}
	return string(plain), nil
}

// seal returns the envelope, or the empty string if the value stays as it is.
func seal(codec Codec, plain []byte, isBytes bool) (string, error) {
	if codec == nil {
		return "", nil
	}
	encoded, err := codec.Encode(plain)
	if err != nil {
		return "", &codecError{"encode", codec.Name(), fmt.Sprintf("Encode returned a %T", err), err}
	}
	switch {
	case encoded == nil:
		return "", nil
	case isBytes:
		return mustJSON(envelope{Codec: codec.Name(), Bytes: &encoded}), nil
	}
	return mustJSON(envelope{Codec: codec.Name(), JSON: &encoded}), nil
}

// envelopeIn returns the envelope that stored is, if it is one.
func envelopeIn(stored []byte) (sealed envelope, ok bool) {
	var fields map[string]json.RawMessage
	// With the quote before it, the search would stop at each string.
	if !bytes.Contains(stored, []byte(`queen_codec"`)) || json.Unmarshal(stored, &fields) != nil || len(fields) != 2 {
		return sealed, false
	}
	isString := func(name string) bool { return bytes.HasPrefix(fields[name], []byte(`"`)) }
	if !isString("queen_codec") || !isString("json") && !isString("bytes") {
		return sealed, false
	}
	if json.Unmarshal(stored, &sealed) != nil {
		sealed.JSON, sealed.Bytes = nil, nil
	}
	return sealed, true
}

// codecError has the codec's error as its cause, but does not quote it, since it may quote a key.
type codecError struct {
	verb, codec, reason string
	cause               error
}

func (e *codecError) Error() string {
	return fmt.Sprintf("could not %s the message with codec %.255q: %s", e.verb, e.codec, e.reason)
}

func (e *codecError) Unwrap() error { return e.cause }

func (sealed envelope) open(codec Codec) ([]byte, error) {
	encoded := sealed.JSON
	if encoded == nil {
		encoded = sealed.Bytes
	}
	switch {
	case codec == nil:
		return nil, &codecError{verb: "decode", codec: sealed.Codec, reason: "no codec is configured"}
	case codec.Name() != sealed.Codec:
		return nil, &codecError{verb: "decode", codec: sealed.Codec, reason: fmt.Sprintf("the configured codec is %q", codec.Name())}
	case encoded == nil:
		return nil, &codecError{verb: "decode", codec: sealed.Codec, reason: "it is not valid base64"}
	}
	plain, err := codec.Decode(*encoded)
	if err != nil {
		return nil, &codecError{"decode", sealed.Codec, fmt.Sprintf("Decode returned a %T", err), err}
	}
	return plain, nil
}

// decodeMessage is the reverse of encodeMessage.
func decodeMessage[T any](codec Codec, stored content) (value T, err error) {
	var plain []byte
	text := []byte(stored.json)
	if stored.payload != nil {
		plain, err = base64.StdEncoding.DecodeString(*stored.payload)
	} else if sealed, ok := envelopeIn(text); ok && sealed.JSON == nil {
		plain, err = sealed.open(codec)
	} else if _, wantsBytes := any(&value).(*[]byte); wantsBytes {
		return value, errors.New("the message is JSON, so it needs another type than []byte, such as json.RawMessage")
	} else {
		err = decodeJSON(codec, text, &value)
		return value, err
	}
	value, fits := any(plain).(T)
	if err == nil && !fits {
		err = fmt.Errorf("the message has bytes, so it needs the type []byte, not %T", value)
	}
	return value, err
}

// decodeJSON leaves target as it is if nothing is stored.
func decodeJSON(codec Codec, stored []byte, target any) error {
	sealed, isSealed := envelopeIn(stored)
	if !isSealed {
		return unmarshal(stored, target)
	}
	plain, err := sealed.open(codec)
	switch {
	case err != nil:
		return err
	case sealed.JSON == nil:
		return fmt.Errorf("the message has bytes, so it does not fit a %T", target)
	}
	// The parser's error can quote the plaintext, and errors are not encrypted.
	if err := unmarshal(plain, target); err != nil {
		return &codecError{"decode", sealed.Codec, fmt.Sprintf("the decoded bytes do not fit a %T", target), err}
	}
	return nil
}

// unmarshal gives a value of type any its numbers as [json.Number], since a float64 would change those of 64 bits.
func unmarshal(data []byte, target any) error {
	if len(data) == 0 {
		return nil
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder.Decode(target)
}
