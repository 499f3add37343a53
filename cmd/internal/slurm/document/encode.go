package document

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
)

// Encoded is a value that Append has already encoded.
type Encoded []byte

// MarshalJSON writes the members in order.
func (o Object) MarshalJSON() ([]byte, error) { return Append(nil, o) }

// Append appends compact JSON that leaves "<" and "&" alone. It writes the values that jobs and nodes consist of itself, because
// encoding/json would copy and check an Object again at each level of nesting.
func Append(to []byte, value any) ([]byte, error) {
	switch v := value.(type) {
	case Encoded:
		return append(to, v...), nil
	case Object:
		return appendObject(to, v)
	case []Object:
		return appendList(to, v)
	case []string:
		return appendList(to, v)
	case string:
		return appendString(to, v)
	case bool:
		return strconv.AppendBool(to, v), nil
	case int:
		return strconv.AppendInt(to, int64(v), 10), nil
	case int64:
		return strconv.AppendInt(to, v, 10), nil
	case uint32:
		return strconv.AppendUint(to, uint64(v), 10), nil
	case uint64:
		return strconv.AppendUint(to, v, 10), nil
	}
	return appendByLibrary(to, value)
}

func appendObject(to []byte, object Object) (_ []byte, err error) {
	to = append(to, '{')
	for i, pair := range object {
		if i > 0 {
			to = append(to, ',')
		}
		if to, err = appendString(to, pair.Key); err == nil {
			to, err = Append(append(to, ':'), pair.Value)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", pair.Key, err)
		}
	}
	return append(to, '}'), nil
}

func appendList[T any](to []byte, list []T) (_ []byte, err error) {
	if list == nil {
		return append(to, "null"...), nil
	}
	to = append(to, '[')
	for i, element := range list {
		if i > 0 {
			to = append(to, ',')
		}
		if to, err = Append(to, element); err != nil {
			return nil, err
		}
	}
	return append(to, ']'), nil
}

func appendString(to []byte, text string) ([]byte, error) {
	for _, c := range []byte(text) {
		if mayNeedEscape := c < ' ' || c > '~' || c == '"' || c == '\\'; mayNeedEscape {
			return appendByLibrary(to, text)
		}
	}
	return append(append(append(to, '"'), text...), '"'), nil
}

func appendByLibrary(to []byte, value any) ([]byte, error) {
	buffer := bytes.NewBuffer(to)
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), err
}
