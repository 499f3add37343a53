package submit

import (
	"errors"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/indexes"
)

// This file has the setters that are too long for a row of the table.

func setArray(a argument) error {
	elements, throttle, err := indexes.ParseArray(trimArray(a.text))
	if err != nil {
		return submissionFailed("Invalid job array specification", err)
	}
	a.job.Array = elements.String()
	a.job.ArrayThrottle = throttle
	return nil
}

func setDependency(a argument) error {
	dependencies, anyOf, err := ParseDependencies(a.text)
	if err != nil {
		return submissionFailed("Job dependency problem", err)
	}
	for _, d := range dependencies {
		a.job.Dependencies = append(a.job.Dependencies, d.Message())
	}
	a.job.AnyDependency = anyOf
	return nil
}

// assignTimeMin stores a minimum time limit. An unlimited one, which 0 also stands for, lowers nothing.
func assignTimeMin(j *job, seconds uint32) {
	if seconds != value.Unlimited {
		j.TimeMinS = seconds
	}
}

func setSwitches(a argument) error {
	countText, waitText, hasWait := strings.Cut(a.text, "@")
	count, err := value.Count(countText, 1)
	if err != nil {
		return err
	}
	a.job.Resources.Switches = count
	if hasWait {
		a.job.Resources.SwitchesWaitS, err = value.Wait(waitText)
	}
	return err
}

func setExclusive(a argument) error {
	if strings.EqualFold(a.text, "user") {
		a.job.Resources.ExclusiveUser = true
		return nil
	}
	if a.text != "" {
		return refused("--exclusive=%s is not supported: use --exclusive or --exclusive=user", a.text)
	}
	a.job.Resources.Exclusive = true
	return nil
}

func setDistribution(a argument) error {
	levels := strings.ToLower(a.text)
	if a.job.caller.Command.isIn(slurmCommands) {
		if strings.HasPrefix(levels, ",") {
			return value.ErrInvalid
		}
		levels, a.job.Resources.PackTasks = cutPacking(levels)
		if levels == "" && a.text != "" {
			return nil
		}
	}
	text, arbitrary, err := value.Distribution(levels)
	if errors.Is(err, value.ErrInvalid) {
		return err
	}
	if err != nil {
		return bindingError(a, err)
	}
	// "cyclic:*" stays "cyclic", which released programs compare as text.
	if text == "block" && strings.Contains(levels, ":") {
		text = "block:cyclic"
	}
	if arbitrary && a.job.caller.Command.isIn(musterCommands) {
		return errors.New("an arbitrary distribution is only possible inside an allocation; use srun with SLURM_HOSTFILE")
	}
	a.job.TaskOptions.Distribution = text
	a.job.arbitrary = arbitrary
	return nil
}

// cutPacking removes "pack" or "nopack" from the end of a distribution in lower case.
func cutPacking(distribution string) (levels string, packs bool) {
	comma := strings.LastIndexByte(distribution, ',')
	last := distribution[comma+1:]
	if last != "pack" && last != "nopack" {
		return distribution, false
	}
	return distribution[:max(comma, 0)], last == "pack"
}

func checkUID(a argument) error {
	uid, err := a.job.caller.UserID(a.text)
	if err != nil {
		return value.ErrInvalid
	}
	if uid != a.job.caller.UID {
		return refused("--uid=%s: a job runs as the user who submits it; call this as that user", a.text)
	}
	return nil
}
