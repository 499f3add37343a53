package hostaddress

import (
	"net/netip"
	"slices"
	"testing"
)

func TestOthersHasOneAddressOfEachFurtherNetwork(t *testing.T) {
	var addresses []interfaceAddress
	for _, pair := range [][2]string{
		{"eth0", "10.0.0.9"}, {"eth0", "10.0.0.5"}, {"docker0", "172.17.0.1"}, {"ib0", "10.1.0.5"}, {"ib0", "fd00::5"}, {"ib1", "fd01::5"},
	} {
		addresses = append(addresses, interfaceAddress{pair[0], netip.MustParseAddr(pair[1])})
	}
	if got := chooseOthers(addresses, "10.0.0.5"); !slices.Equal(got, []string{"10.1.0.5", "fd01::5"}) {
		t.Errorf("the other addresses are %v", got)
	}
	if got := Others("10.0.0.5:7802", "10.0.0.5:7802"); got != nil {
		t.Errorf("a listener on one address also claims %v", got)
	}
}
