package jobdesc

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// number is an integer that may be unset or infinite.
type number struct {
	set, infinite bool
	value         int64
}

var errNoNumber = errors.New("expected an integer, or an object with set, infinite and number")

// parseNumber reads 5, "5" or {"set": true, "infinite": false, "number": 5}. An absent member is unset.
func parseNumber(raw json.RawMessage) (number, error) {
	if raw == nil {
		return number{}, nil
	}
	var object struct {
		Set      *bool       `json:"set"`
		Infinite bool        `json:"infinite"`
		Number   json.Number `json:"number"`
	}
	if json.Unmarshal(raw, &object.Number) != nil && decodeStrictly(raw, &object) != nil {
		return number{}, errNoNumber
	}
	if object.Infinite {
		return number{set: true, infinite: true}, nil
	}
	if object.Number == "" || (object.Set != nil && !*object.Set) {
		return number{}, nil
	}
	value, err := object.Number.Int64()
	if err != nil {
		return number{}, errNoNumber
	}
	return number{set: true, value: value}, nil
}

// parseCount reads a finite number; unset is 0.
func parseCount(raw json.RawMessage) (int64, error) {
	n, err := parseNumber(raw)
	if n.infinite {
		return 0, errors.New("it cannot be infinite; give a number, or leave it out")
	}
	return n.value, err
}

// parseText reads a string, or a number as its digits.
func parseText(raw json.RawMessage) (string, error) {
	var text string
	if raw == nil || json.Unmarshal(raw, &text) == nil {
		return text, nil
	}
	var digits json.Number
	if json.Unmarshal(raw, &digits) != nil {
		return "", errors.New("expected a string")
	}
	return digits.String(), nil
}

// parseList reads a list of strings, or one string with commas.
func parseList(raw json.RawMessage) ([]string, error) {
	var list []string
	if raw == nil || json.Unmarshal(raw, &list) == nil {
		return list, nil
	}
	var text string
	if json.Unmarshal(raw, &text) != nil {
		return nil, errors.New("expected a list of strings")
	}
	return value.Items(text), nil
}

func parseBool(raw json.RawMessage) (bool, error) {
	var isTrue bool
	if json.Unmarshal(raw, &isTrue) != nil {
		return false, errors.New("expected true or false")
	}
	return isTrue, nil
}

// parseEnvironment reads a list of NAME=value, or an object of strings.
func parseEnvironment(raw json.RawMessage) ([]string, error) {
	var pairs []string
	if raw != nil && json.Unmarshal(raw, &pairs) != nil {
		var byName map[string]string
		if json.Unmarshal(raw, &byName) != nil {
			return nil, errors.New("expected a list of NAME=value")
		}
		for _, name := range slices.Sorted(maps.Keys(byName)) {
			pairs = append(pairs, name+"="+byName[name])
		}
	}
	for _, pair := range pairs {
		if strings.Index(pair, "=") < 1 || strings.Contains(pair, "\x00") {
			return nil, errors.New("each variable must be NAME=value, without a zero byte")
		}
	}
	return pairs, nil
}

// isEmpty reports whether a value is what generated clients send for a member that their caller left alone.
func isEmpty(raw json.RawMessage) bool {
	if n, err := parseNumber(raw); err == nil {
		return !n.infinite && n.value == 0
	}
	if list, err := parseList(raw); err == nil {
		return len(list) == 0
	}
	return string(raw) == "false"
}

// decodeStrictly is json.Unmarshal that refuses unknown members.
func decodeStrictly[T any](text []byte, into *T) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(into); err != nil {
		return err
	}
	if rest := text[decoder.InputOffset():]; len(bytes.TrimSpace(rest)) > 0 {
		return errors.New("text follows the JSON value")
	}
	return nil
}
