package container

import (
	"context"
	"os/signal"
	"syscall"

	"github.com/muster-hpc/muster/node/image/squashfs"
)

// Save exports a root directory to a squashfs file. Its arguments are the two paths.
func Save(args []string) error {
	if len(args) != 2 {
		return errInternalCommand
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return squashfs.Export(ctx, args[0], args[1])
}
