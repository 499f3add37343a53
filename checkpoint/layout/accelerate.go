package layout

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

var (
	// acceleratePart is the file of one object that the training code prepared or registered: its kind, and its number.
	// Accelerate loads one for each object and records nowhere how many there were.
	acceleratePart = lazyregexp.New(`^(?:pytorch_)?(model|model_fsdp|optimizer|scheduler|sampler|scaler|custom_checkpoint)(?:_(\d+))?\.(?:safetensors|bin|pt|pkl)$`)
	schedulerState = lazyregexp.New(`^(scheduler.*|custom_checkpoint_\d+\.pkl)$`)
	optimizerFile  = lazyregexp.New(`^optimizer(_\d+)?\.bin$`)
)

// accelerate judges what Accelerator.save_state wrote. It has no marker: each rank writes the state of its random number
// generators after the models and optimizers.
func (c *candidate) accelerate() *doubt {
	ranks := c.matching("", randomFile)
	for i, f := range ranks {
		if c.find(fmt.Sprintf("random_states_%d.pkl", i)) == nil {
			return torn("random_states_%d.pkl is missing, although %s exists", i, f.path)
		}
	}
	if n := c.look.o.Ranks; len(ranks) > 0 && n > len(ranks) {
		return torn("random_states_%d.pkl is missing: %d of %d ranks have saved", len(ranks), len(ranks), n)
	}
	if d := c.older("random_states_0.pkl", c.matching("", optimizerFile)); d != nil {
		return d
	}
	if d := c.checkPartNumbers(); d != nil {
		return d
	}
	if d := c.parts(); d != nil {
		return d
	}
	if d := c.checkAgainstPrevious("", acceleratePart); d != nil {
		return d
	}
	if len(c.matching("", schedulerState)) == 0 && c.optimizerHasScheduler() {
		return c.checkNotRemoved("", "scheduler.bin")
	}
	return nil
}

// checkPartNumbers finds gaps among the parts of one kind. Samplers are exempt: only some data loaders save one.
func (c *candidate) checkPartNumbers() *doubt {
	type part struct {
		kind   string
		number int
	}
	present := map[part]bool{}
	files := c.matching("", acceleratePart)
	parts := make([]part, len(files))
	for i, f := range files {
		m := acceleratePart.FindStringSubmatch(f.path)
		number, _ := strconv.Atoi(m[2]) // the first has none
		parts[i] = part{m[1], number}
		present[parts[i]] = true
	}
	for i, p := range parts {
		// A larger number is more likely a step in the name of a file of the user's.
		plausible := p.number > 0 && p.number <= len(files)
		if plausible && p.kind != "sampler" && !present[part{p.kind, p.number - 1}] {
			return torn("%s exists, but the file of %s number %d is missing", files[i].path, p.kind, p.number-1)
		}
	}
	return nil
}

// optimizerHasScheduler tells whether a learning rate scheduler drove the optimizer. Schedulers add initial_lr to its
// parameter groups, which are the end of its state.
func (c *candidate) optimizerHasScheduler() bool {
	f := c.find("optimizer.bin")
	if f == nil {
		return false
	}
	_, end := c.structure(*f, 256<<10)
	return bytes.Contains(end, []byte("initial_lr"))
}
