package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/replica"
)

// raiseLevel is the verb "raise-level".
func raiseLevel(o *options, stdout io.Writer) error {
	survivor, err := replica.ReadSurvivor(o.dir)
	if err != nil {
		return err
	}
	from, address := survivor.Level(), cmp.Or(survivor.Member().ApiAddress, "HOST:PORT")
	if from >= level.Min {
		_, err := fmt.Fprintf(stdout, "the state in %s is at feature level %d; nothing was changed\n", o.dir, from)
		return err
	}
	warnings := clusterconfig.RaiseWarnings(survivor.Machine.Publish(), level.Min)
	aside, err := survivor.Raise(o.dir, o.otherLogs)
	if errors.Is(err, replica.ErrTooFewLogs) {
		return fmt.Errorf("%w. Stop all controllers, and run this command on each to see where its log ends. On the one with the highest "+
			"term, and then the highest index, repeat it with --others TERM:INDEX[,…]", err)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(stdout, "raised the feature level from %d to %d; the old files are in %s\n", from, level.Min, aside)
	for _, warning := range warnings {
		fmt.Fprintln(stdout, "warning:", warning)
	}
	if len(survivor.Servers) > 1 {
		fmt.Fprintf(stdout, "start this controller; before you start any other, run there: muster-controller rejoin --dir DIR --join %s\n",
			address)
	}
	return nil
}

func parseLogPositions(words []string) (positions []replica.LogPosition, _ error) {
	for _, word := range words {
		var p replica.LogPosition
		if _, err := fmt.Sscanf(word, "%d:%d", &p.Term, &p.Index); err != nil || p.String() != word {
			return nil, fmt.Errorf("%q is not TERM:INDEX", word)
		}
		positions = append(positions, p)
	}
	return positions, nil
}
