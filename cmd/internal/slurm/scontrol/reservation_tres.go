package scontrol

import (
	"fmt"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// parseCores reads CoreCnt: a total, or a number for each node. An empty text or 0 asks for whole nodes.
func parseCores(text string) (cores []uint32, err error) {
	if text == "" || text == "0" {
		return nil, nil
	}
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.ParseUint(word, 10, 31)
		if err != nil || n == 0 {
			return nil, fmt.Errorf("Invalid CoreCnt value: %s; give a total, or a number for each node", text)
		}
		cores = append(cores, uint32(n))
	}
	return cores, nil
}

// assignTRES reads "cpu=N,node=N,gres/gpu[:TYPE]=N,license/NAME=N". perNode multiplies CPUs and GPUs by the number of nodes.
func assignTRES(r *apiv1.Reservation, text string, perNode uint32) error {
	var licenses []string
	for item := range strings.SplitSeq(text, ",") {
		at := max(strings.LastIndexAny(item, "=:"), 0)
		name, digits := item[:at], strings.TrimLeft(item[at:], "=:")
		n, err := strconv.ParseUint(digits, 10, 24)
		if err != nil {
			return fmt.Errorf("Invalid TRES value: %s; write NAME=COUNT", item)
		}
		count := uint32(n)
		license, isLicense := strings.CutPrefix(name, "license/")
		switch kind, gpuType, _ := strings.Cut(strings.ToLower(name), ":"); {
		case kind == "cpu":
			if r.Cores = nil; count > 0 {
				r.Cores = []uint32{count * perNode}
			}
		case kind == "gres/gpu":
			r.Gpus, r.GpuType = count*perNode, gpuType
		case kind == "node":
			r.NodeCount, r.NodeList = count, ""
		case isLicense:
			licenses = append(licenses, license+":"+digits)
			r.Licenses = licenses
		default:
			return fmt.Errorf("TRES %s cannot be reserved; cpu, node, gres/gpu and license/NAME can", name)
		}
	}
	return nil
}
