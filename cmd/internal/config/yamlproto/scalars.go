package yamlproto

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Text returns a scalar without surrounding blanks.
func (d *Document) Text(n *yaml.Node) string { return strings.TrimSpace(d.verbatimText(n)) }

func (d *Document) verbatimText(n *yaml.Node) string {
	if n.Kind != yaml.ScalarNode {
		d.Errorf(n, "expected a single value, found %s", describe(n))
		return ""
	}
	if IsNull(n) {
		return ""
	}
	return n.Value
}

// Words returns the entries of a list, or the parts of "a, b".
func (d *Document) Words(n *yaml.Node) []string {
	var words []string
	for _, item := range d.splitItems(n) {
		words = append(words, d.Text(item))
	}
	return words
}

// splitItems is Items that also splits a scalar at commas.
func (d *Document) splitItems(n *yaml.Node) []*yaml.Node {
	if n.Kind != yaml.ScalarNode || IsNull(n) {
		return d.Items(n)
	}
	var items []*yaml.Node
	for part := range strings.SplitSeq(n.Value, ",") {
		if strings.TrimSpace(part) != "" {
			items = append(items, d.resolve(&yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: part, Line: n.Line}))
		}
	}
	return items
}

var blanksAroundComma = lazyregexp.New(`\s*,\s*`)

// HostList returns a host list that is written as one value or as a list.
func (d *Document) HostList(n *yaml.Node) string {
	var parts []string
	for _, item := range d.Items(n) {
		parts = append(parts, d.Text(item))
	}
	return blanksAroundComma.ReplaceAllString(strings.Join(parts, ","), ",")
}

// Uint32 returns the whole number of a pair.
func (d *Document) Uint32(pair Pair) uint32 {
	text := d.Text(pair.Value)
	number, err := parseWhole(text, math.MaxUint32)
	if err != nil {
		d.ErrorAt(pair.Line, "%s: %.60q %v", pair.Key, text, err)
	}
	return uint32(number)
}

// parseScalar reads one value of a field. keyHasUnit says that the key was written with its suffix, as "max_time_s".
func parseScalar(field protoreflect.FieldDescriptor, text string, keyHasUnit bool) (protoreflect.Value, error) {
	switch field.Kind() {
	case protoreflect.BoolKind:
		yes, err := parseBool(text)
		return protoreflect.ValueOfBool(yes), err
	case protoreflect.EnumKind:
		number, err := parseEnum(field.Enum(), text)
		return protoreflect.ValueOfEnum(number), err
	case protoreflect.Uint32Kind:
		number, err := parseQuantity(text, unitOf(field), keyHasUnit, math.MaxUint32)
		return protoreflect.ValueOfUint32(uint32(number)), err
	case protoreflect.Uint64Kind:
		number, err := parseQuantity(text, unitOf(field), keyHasUnit, math.MaxUint64)
		return protoreflect.ValueOfUint64(number), err
	case protoreflect.Sint32Kind:
		digits, isNegative := strings.CutPrefix(text, "-")
		number, err := parseWhole(strings.TrimPrefix(digits, "+"), math.MaxInt32)
		if isNegative {
			return protoreflect.ValueOfInt32(-int32(number)), err
		}
		return protoreflect.ValueOfInt32(int32(number)), err
	case protoreflect.BytesKind:
		data, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			err = errors.New("is not base64")
		}
		return protoreflect.ValueOfBytes(data), err
	default:
		return protoreflect.Value{}, fmt.Errorf("cannot be read: fields of type %s are not supported in files", field.Kind())
	}
}

func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	default:
		return false, errors.New("is neither true nor false")
	}
}

func parseEnum(enum protoreflect.EnumDescriptor, text string) (protoreflect.EnumNumber, error) {
	folded := Fold(text)
	switch folded {
	case "false": // YAML 1.1 tools rewrite off as false.
		folded = "off"
	case "none":
		if enum.Name() == "AdminLevel" { // as sacctmgr prints it
			return 0, nil
		}
	}
	var words []string
	for i := range enum.Values().Len() {
		v := enum.Values().Get(i)
		if folded == Fold(enumWord(v)) || folded == Fold(string(v.Name())) || text == strconv.Itoa(int(v.Number())) {
			return v.Number(), nil
		}
		if v.Number() != 0 {
			words = append(words, enumWord(v))
		}
	}
	return 0, fmt.Errorf("is unknown; %s", Suggest(text, words))
}

// decimal bounds digits and exponent, so that big.Rat stays small.
var decimal = lazyregexp.New(`^\+?\d[\d_]{0,40}(\.\d{0,20})?([eE][+-]?\d{1,2})?$`)

func parseDecimal(text string) (*big.Rat, bool) {
	if !decimal.MatchString(text) {
		return nil, false
	}
	return new(big.Rat).SetString(strings.ReplaceAll(text, "_", ""))
}

func parseWhole(text string, most uint64) (uint64, error) {
	number, ok := parseDecimal(text)
	if !ok || !number.IsInt() {
		return 0, errors.New("is not a whole number of 0 or more")
	}
	return bounded(number, most)
}

func bounded(whole *big.Rat, most uint64) (uint64, error) {
	if !whole.Num().IsUint64() || whole.Num().Uint64() > most {
		return 0, errors.New("is too large")
	}
	return whole.Num().Uint64(), nil
}

func parseQuantity(text string, u unit, keyHasUnit bool, most uint64) (uint64, error) {
	number, isBare := parseDecimal(text)
	switch {
	case u == noUnit:
		return parseWhole(text, most)
	case isBare && (keyHasUnit || u == mebibytes || number.Sign() == 0):
		return parseWhole(text, most)
	case isBare: // Slurm reads it as minutes for some keys and as seconds for others.
		return 0, fmt.Errorf("has no unit; write for example %ss, %sm or %sh", text, text, text)
	case u == mebibytes:
		return parseSize(text, most)
	default:
		return parseDuration(text, u, most)
	}
}

var sizePattern = lazyregexp.New(`^([\d._]+) ?([kmgtp])(i?b?)$`)

// parseSize returns MiB, rounded up. Units are powers of 1,024, as in Slurm.
func parseSize(text string, most uint64) (uint64, error) {
	invalid := errors.New("is not a size; write for example 512M or 64G")
	match := sizePattern.FindStringSubmatch(strings.ToLower(text))
	if match == nil {
		return 0, invalid
	}
	size, ok := parseDecimal(match[1])
	if !ok {
		return 0, invalid
	}
	kib := int64(1) << (10 * strings.Index("kmgtp", match[2]))
	size.Mul(size, big.NewRat(kib, 1024))
	if !size.IsInt() {
		floor := new(big.Int).Quo(size.Num(), size.Denom())
		size.SetInt(floor.Add(floor, big.NewInt(1)))
	}
	return bounded(size, most)
}

var durationPart = lazyregexp.New(`^([\d._]+) ?([a-z]+) ?`)

var millisecondsOf = map[string]int64{
	"ms": 1,
	"s":  1000, "sec": 1000, "second": 1000, "seconds": 1000,
	"m": 60_000, "min": 60_000, "minute": 60_000, "minutes": 60_000,
	"h": 3_600_000, "hour": 3_600_000, "hours": 3_600_000,
	"d": 86_400_000, "day": 86_400_000, "days": 86_400_000,
	"w": 604_800_000, "week": 604_800_000, "weeks": 604_800_000,
}

// parseDuration reads "1h30m" or Slurm's "2-00:00:00".
func parseDuration(text string, u unit, most uint64) (uint64, error) {
	invalid := errors.New("is not a duration; write for example 90s, 30m, 48h, 7d or 2-00:00:00")
	total := new(big.Rat)
	rest := strings.ToLower(text)
	if strings.ContainsAny(text, ":-") {
		s, err := value.Seconds(text)
		if err != nil {
			return 0, invalid
		}
		total.SetInt64(int64(s) * 1000)
		rest = ""
	}
	for rest != "" {
		match := durationPart.FindStringSubmatch(rest)
		if match == nil {
			return 0, invalid
		}
		count, ok := parseDecimal(match[1])
		if !ok || millisecondsOf[match[2]] == 0 {
			return 0, invalid
		}
		total.Add(total, count.Mul(count, big.NewRat(millisecondsOf[match[2]], 1)))
		rest = rest[len(match[0]):]
	}
	smallest := "milliseconds"
	if u == seconds {
		total.Quo(total, big.NewRat(1000, 1))
		smallest = "seconds"
	}
	if !total.IsInt() {
		return 0, fmt.Errorf("is not a whole number of %s", smallest)
	}
	return bounded(total, most)
}

func isUnlimited(text string) bool {
	return strings.EqualFold(text, "unlimited") || strings.EqualFold(text, "infinite")
}
