package hostrun

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
)

// controllerList has the DNS names of all controllers. The first label of each is the controller's name.
type controllerList []string

func (l controllerList) check() error {
	if len(l) == 0 {
		return errors.New("--controllers is required: give the DNS names of all controllers")
	}
	for i, address := range l {
		host := hostOf(address)
		if host == "" || net.ParseIP(host) != nil {
			return fmt.Errorf("--controllers: %q is not a DNS name; a controller needs a name that outlasts its IP address", address)
		}
		if name := nameOf(address); l.indexOf(name) != i {
			return fmt.Errorf("--controllers has two controllers named %s; the first labels must differ", name)
		}
	}
	return nil
}

// indexOf returns -1 if no controller has the name.
func (l controllerList) indexOf(name string) int {
	return slices.IndexFunc(l, func(address string) bool { return nameOf(address) == name })
}

// addresses returns HOST:PORT of each controller.
func (l controllerList) addresses(defaultPort uint16) []string {
	var addresses []string
	for _, address := range l {
		if hostOf(address) == address {
			address = net.JoinHostPort(address, strconv.Itoa(int(defaultPort)))
		}
		addresses = append(addresses, address)
	}
	return addresses
}

func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

func nameOf(address string) string {
	name, _, _ := strings.Cut(hostOf(address), ".")
	return name
}
