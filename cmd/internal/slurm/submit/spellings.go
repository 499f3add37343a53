package submit

import (
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/dependency"
)

// This file has the spellings that Slurm's commands accept beyond those of the API.

// ParseDependencies also reads a bare job id, which means afterany, and "0", which means none. Repeated conditions count once.
func ParseDependencies(text string) (conditions []dependency.Condition, anyOf bool, err error) {
	if text == "0" {
		return nil, false, nil
	}
	separator := ","
	if strings.Contains(text, "?") {
		separator = "?"
	}
	items := strings.Split(text, separator)
	for i, item := range items {
		if item != "" && item[0] >= '0' && item[0] <= '9' {
			items[i] = "afterany:" + item
		}
	}
	conditions, anyOf, err = dependency.Parse(strings.Join(items, separator))
	return unique(conditions), anyOf, err
}

// trimArray removes what scripts leave in an --array that they compute or copy from squeue: brackets, spare commas and an empty limit.
func trimArray(text string) string {
	if strings.HasPrefix(text, "[") {
		text = strings.Replace(text[1:], "]", "", 1)
	}
	list, limit, _ := strings.Cut(text, "%")
	list = strings.Join(value.Items(list), ",")
	if limit == "" {
		return list
	}
	return list + "%" + limit
}

// JoinHostLists turns host lists that are separated by white space into one.
func JoinHostLists(text string) string {
	if strings.Count(text, "[") != strings.Count(text, "]") {
		return text // The parser names the fault.
	}
	return strings.Join(hostItems(text), ",")
}

// discardNone reads the file name "none" of sbatch.
func discardNone(pattern string) string {
	if strings.EqualFold(pattern, "none") {
		return "/dev/null"
	}
	return pattern
}
