package scontrol

import (
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// expandInSlurmOrder is value.Hosts in the order that scontrol prints. That differs from three brackets on: the last bracket
// varies fastest, then the first, the second, and so on.
func expandInSlurmOrder(list string) ([]string, error) {
	names, err := value.Hosts(list) // checks the syntax and the size
	if err != nil || strings.Count(list, "[") < 3 {
		return names, err
	}
	names = names[:0]
	for _, item := range fetch.Split(list) {
		item = strings.TrimSpace(item)
		if strings.Count(item, "[") < 3 {
			plain, err := value.Hosts(item)
			if err != nil {
				return nil, err
			}
			names = append(names, plain...)
			continue
		}
		if names, err = appendProduct(names, item); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// appendProduct appends the names of a valid item that has brackets.
func appendProduct(names []string, item string) ([]string, error) {
	segments := strings.SplitAfterN(item, "]", strings.Count(item, "]"))
	prefixes := []string{""}
	for i, segment := range segments {
		suffixes, err := value.Hosts(segment)
		if err != nil {
			return nil, err
		}
		grown := make([]string, len(prefixes)*len(suffixes))
		for p, prefix := range prefixes {
			for s, suffix := range suffixes {
				place := s*len(prefixes) + p
				if i == len(segments)-1 {
					place = p*len(suffixes) + s
				}
				grown[place] = prefix + suffix
			}
		}
		prefixes = grown
	}
	return append(names, prefixes...), nil
}
