package intake

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/rpc/client"
)

func TestRequestIDsAreChecked(t *testing.T) {
	good := client.NewRequestID()
	for id, ok := range map[string]bool{
		good: true, "": false, strings.ToUpper(good): strings.ToUpper(good) == good, good + "0": false,
		"00000000-0000-4000-8000-000000000000": false, strings.ReplaceAll(good, "-", ""): false, "zz" + good[2:]: false,
	} {
		if err := CheckRequestID(id); (err == nil) != ok {
			t.Errorf("%q: %v", id, err)
		}
	}
}
