package links

import (
	"encoding/json"
	"os"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// memory is what outlasts the agent. It is stored in two files. The first lists the ports' names and nothing else, because release
// 0.10.0 takes each word in it for a port. That release may have changed the list since, so it decides which ports are remembered.
type memory struct {
	Ports  []identity `json:"ports"`
	Fabric Fabric     `json:"fabric"`
}

const detailsSuffix = ".json"

// identity is what must be known of a port while it is missing.
type identity struct {
	// ID and Name are those of the port when it was last seen.
	ID    string `json:"id"`
	Name  string `json:"name"`
	Model model  `json:"model"`
	// BestRate is the highest rate that it has had, in Gb/s.
	BestRate float64 `json:"best_rate"`
}

// model is equal for ports that should have the same rate.
type model struct {
	Board     string `json:"board"`
	LinkLayer string `json:"link_layer"`
}

func readMemory(file string) (m memory) {
	details, _ := os.ReadFile(file + detailsSuffix)
	_ = json.Unmarshal(details, &m) // Without the details, ports are recognised by their names.
	names := strings.Fields(readWord(file))
	m.Ports = slices.DeleteFunc(m.Ports, func(p identity) bool { return !slices.Contains(names, p.Name) })
	for _, name := range names {
		if !slices.ContainsFunc(m.Ports, func(p identity) bool { return p.Name == name }) {
			m.Ports = append(m.Ports, identity{ID: name, Name: name})
		}
	}
	return m
}

func (m memory) write(file string) error {
	details, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(file+detailsSuffix, details, 0o600); err != nil {
		return err
	}
	var names []byte
	for _, p := range m.Ports {
		names = append(names, p.Name+"\n"...)
	}
	return atomicfile.Write(file, names, 0o600)
}
