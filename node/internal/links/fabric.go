package links

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// Fabric is what the operator says about the ports that jobs communicate over. The zero value leaves the choice to the Monitor.
type Fabric struct {
	// Ports are shell patterns for a device's name or PCI address, optionally followed by "/PORT". A leading ^ excludes.
	Ports []string `json:"ports,omitempty"`
	// MinPorts of them must be active, at MinRate Gb/s or more.
	MinPorts uint `json:"min_ports,omitempty"`
	MinRate  uint `json:"min_rate,omitempty"`
}

// namesPorts reports whether the operator has listed the fabric's ports, and not only excluded others.
func (f Fabric) namesPorts() bool {
	return slices.ContainsFunc(f.Ports, func(pattern string) bool { return !strings.HasPrefix(pattern, "^") })
}

func (f Fabric) allows(l *link) bool {
	isAllowed := !f.namesPorts()
	for _, pattern := range f.Ports {
		pattern, excludes := strings.CutPrefix(pattern, "^")
		if !strings.Contains(pattern, "/") {
			pattern += "/*"
		}
		matchesName, _ := path.Match(pattern, l.Name) // The agent has checked the syntax.
		matchesID, _ := path.Match(pattern, l.ID)
		if matchesName || matchesID {
			if excludes {
				return false
			}
			isAllowed = true
		}
	}
	return isAllowed && !l.managesSwitch
}

// choose returns the links of the fabric, and the allowed ones that have never been active.
func (f Fabric) choose(links []*link) (used, unused []*link) {
	for _, l := range links {
		switch {
		case !f.allows(l):
		case l.wasActive:
			used = append(used, l)
		default:
			unused = append(unused, l)
		}
	}
	if !f.namesPorts() {
		used = dropFrontEnd(used)
	}
	return used, unused
}

// dropFrontEnd leaves out the Ethernet ports that serve logins and storage. Sysfs lists every adapter that could do RoCE, whether
// or not it does. A RoCE fabric has several ports, which are the majority and have the usual rate or the same model of card.
func dropFrontEnd(links []*link) []*link {
	ethernet := slices.DeleteFunc(slices.Clone(links), func(l *link) bool { return !l.isEthernet() })
	hasRoCEFabric := len(ethernet) > 1 && len(ethernet) > len(links)/2
	if !hasRoCEFabric {
		return slices.DeleteFunc(links, (*link).isEthernet)
	}
	slices.SortStableFunc(ethernet, func(a, b *link) int { return cmp.Compare(a.BestRate, b.BestRate) })
	usual := ethernet[len(ethernet)/2]
	return slices.DeleteFunc(links, func(l *link) bool {
		isLikeTheFabric := l.Model == usual.Model || l.BestRate >= usual.BestRate
		isOnlyBond := l.isBond() && count(ethernet, (*link).isBond) == 1
		return l.isEthernet() && (!isLikeTheFabric || isOnlyBond)
	})
}

func (l *link) isEthernet() bool { return l.Model.LinkLayer == "Ethernet" }

func (l *link) isBond() bool { return strings.Contains(l.Name, "_bond") }

func count(links []*link, matches func(*link) bool) (n uint) {
	for _, l := range links {
		if matches(l) {
			n++
		}
	}
	return n
}
