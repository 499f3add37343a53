package main

import (
	"errors"
	"flag"
	"fmt"
	"path"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
)

// fabricOptions describe the network ports that jobs communicate over.
type fabricOptions struct {
	ports             []string
	minPorts, minRate uint
}

func (o *fabricOptions) addFlags(fs *flag.FlagSet) {
	fs.Var((*daemonconfig.CommaList)(&o.ports), "fabric-ports",
		"comma-separated shell `patterns` for the RDMA devices to watch, by name or PCI address, with an optional /PORT;\n"+
			"a leading ^ excludes (default: all but front-end Ethernet)")
	fs.UintVar(&o.minPorts, "fabric-min-ports", 0, "drain the node while fewer than this `number` of the watched ports are active")
	fs.UintVar(&o.minRate, "fabric-min-rate", 0, "`rate` in Gb/s that a port needs to count for --fabric-min-ports")
}

func (o *fabricOptions) check() error {
	for _, pattern := range o.ports {
		if _, err := path.Match(pattern, ""); err != nil {
			return fmt.Errorf("--fabric-ports %q is not a shell pattern; write for example mlx5_[0-7] or ^mlx5_8/1", pattern)
		}
	}
	if o.minRate > 0 && o.minPorts == 0 {
		return errors.New("--fabric-min-rate needs --fabric-min-ports: say how many ports must have that rate")
	}
	return nil
}
