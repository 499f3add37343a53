package confine

import (
	"fmt"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestOnlyAcceleratorsOfOthersAreDenied(t *testing.T) {
	gpus := []*apiv1.Gpu{
		{Index: 0, DeviceFiles: []string{"/dev/null", "/dev/tty"}}, {Index: 1, DeviceFiles: []string{"/dev/zero", "/dev/tty"}},
		{Index: 2, DeviceFiles: []string{"/dev/full", "/dev/tty"}}, {Index: 64, DeviceFiles: []string{"/dev/random"}},
	}
	gres := []*apiv1.Gres{
		{Name: "ib", Type: "a", Count: 2, DeviceFiles: []string{"/dev/urandom", "/no/such/device"}}, {Name: "ib", Count: 1, DeviceFiles: []string{"/dev/ptmx"}},
	}
	denied, err := deniedDevices(&apiv1.NodeSpec{Gpus: gpus, Gres: gres}, []uint64{0b010, 1}, []*apiv1.GresShare{{Name: "ib", Mask: []uint64{0b100}}})
	if want := "[c 1:3 c 1:7 c 1:9]"; err != nil || fmt.Sprint(denied) != want {
		t.Errorf("denied %v, error %v, want %s", denied, err, want)
	}
	if _, err := deniedDevices(&apiv1.NodeSpec{Gpus: []*apiv1.Gpu{{DeviceFiles: []string{"/"}}}}, nil, nil); err == nil {
		t.Error("a file that is no device was passed over")
	}
}
