package partition

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// priceOfWeightOne is the price that a weight of 1 stands for: prices are in thousandths.
const priceOfWeightOne = 1000

// unitsPerGiB converts a weight of memory, which is per MiB or per the unit after it.
var unitsPerGiB = map[string]float64{"k": 1 << 20, "": 1 << 10, "m": 1 << 10, "g": 1, "t": 1.0 / (1 << 10)}

// maxRounding is the part of a weight that may be lost by rounding it to thousandths.
const maxRounding = 0.01

// ErrRounded is wrapped by the error for a weight that was set, but only roughly.
var ErrRounded = errors.New("prices are whole thousandths")

// SetWeight sets the price of one entry of TRESBillingWeights, such as "Mem=0.25G".
func SetWeight(b *apiv1.Billing, entry string) error {
	tres, text, _ := strings.Cut(strings.ToLower(strings.TrimSpace(entry)), "=")
	price := map[string]*uint32{"cpu": &b.Cpu, "gres/gpu": &b.Gpu, "mem": &b.MemoryGb, "node": &b.Node}[tres]
	if price == nil {
		return fmt.Errorf("%s is not billed; only CPU, Mem, Node and GRES/gpu have weights", entry)
	}
	scale, isKnownUnit := 1.0, true
	if tres == "mem" {
		number := strings.TrimRight(text, "kmgt")
		scale, isKnownUnit = unitsPerGiB[text[len(number):]]
		text = number
	}
	weight, err := strconv.ParseFloat(text, 64)
	exact := weight * scale * priceOfWeightOne
	if err != nil || !isKnownUnit || !(exact >= 0 && exact <= math.MaxUint32) {
		return fmt.Errorf("%s is not billed; a weight is a number from 0 to 4 million", entry)
	}
	*price = uint32(math.Round(exact))
	if math.Abs(float64(*price)-exact) > exact*maxRounding {
		return fmt.Errorf("%s is rounded, because %w; multiply all weights by one factor", entry, ErrRounded)
	}
	return nil
}

// parseBilling reads TRESBillingWeights. Without any, the partition has the cluster's prices.
func parseBilling(text string) (*apiv1.Billing, error) {
	if text == "" {
		return nil, nil
	}
	b := &apiv1.Billing{}
	for entry := range strings.SplitSeq(text, ",") {
		if err := SetWeight(b, entry); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// FormatWeights writes prices as TRESBillingWeights.
func FormatWeights(b *apiv1.Billing) string {
	var entries []string
	add := func(format string, price uint32) {
		if price > 0 {
			entries = append(entries, fmt.Sprintf(format, strconv.FormatFloat(float64(price)/priceOfWeightOne, 'f', -1, 64)))
		}
	}
	add("CPU=%s", b.GetCpu())
	add("Mem=%sG", b.GetMemoryGb())
	add("Node=%s", b.GetNode())
	add("GRES/gpu=%s", b.GetGpu())
	if entries == nil {
		return "CPU=0"
	}
	return strings.Join(entries, ",")
}
