package record

import (
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// IsHidden reports whether a listing that names no partition leaves one out. --all shows it, and root sees it unless --hide is given.
func IsHidden(p *apiv1.Partition, options *option.Set, uid uint32) bool {
	return p.GetHidden() && !options.Has("all") && (uid != 0 || options.Has("hide"))
}
