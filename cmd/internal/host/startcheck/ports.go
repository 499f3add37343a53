package startcheck

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// minPorts is what a single node needs: three for each controller, one for the agent and one for its lease keeper.
const minPorts = 11

// Ports hands out the ports of one node. The zero value uses the default range.
type Ports struct {
	low, count int
	// next is the offset of the next port to try. It begins at random, so that clusters on one machine rarely choose
	// the same port.
	next, tried int
}

// ParsePorts reads the value of --ports, which may be empty.
func ParsePorts(text string) (Ports, error) {
	if text == "" {
		return Ports{}, nil
	}
	lowText, highText, _ := strings.Cut(text, "-")
	low, lowErr := strconv.ParseUint(lowText, 10, 16)
	high, highErr := strconv.ParseUint(highText, 10, 16)
	count := int(high) - int(low) + 1
	if cmp.Or(lowErr, highErr) != nil || low < 1024 || count < minPorts {
		return Ports{}, fmt.Errorf("--ports=%s: give a range of at least %d ports between 1024 and 65535, such as 61000-61999", text, minPorts)
	}
	return Ports{low: int(low), count: count, next: rand.IntN(count)}, nil
}

// Choose returns addresses of host with free ports, none of which it has returned before.
func (p *Ports) Choose(host string, count int) (addresses []string, _ error) {
	for range count {
		port, err := p.findFreePort()
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, net.JoinHostPort(host, port))
	}
	return addresses, nil
}

func (p *Ports) findFreePort() (string, error) {
	if p.count == 0 {
		addresses, err := subprocess.FreeAddresses(1)
		if err != nil {
			return "", err
		}
		_, port, err := net.SplitHostPort(addresses[0])
		return port, err
	}
	for p.tried < p.count {
		port := strconv.Itoa(p.low + p.next)
		p.next, p.tried = (p.next+1)%p.count, p.tried+1
		if listener, err := net.Listen("tcp", ":"+port); err == nil {
			return port, listener.Close()
		}
	}
	return "", fmt.Errorf("too few of the ports %d-%d are free", p.low, p.low+p.count-1)
}
