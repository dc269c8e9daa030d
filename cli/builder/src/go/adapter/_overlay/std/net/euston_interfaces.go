// The interfaces of a container, through which services find their pod's address.

package net

import "os"

const loopbackIndex, podIndex = 1, 2

func interfaceTable(index int) (found []Interface, _ error) {
	for _, one := range []Interface{
		{Index: loopbackIndex, MTU: 65536, Name: "lo", Flags: FlagUp | FlagRunning | FlagLoopback},
		{Index: podIndex, MTU: 65536, Name: "eth0", Flags: FlagUp | FlagRunning},
	} {
		if index == 0 || index == one.Index {
			found = append(found, one)
		}
	}
	return found, nil
}

func interfaceAddrTable(of *Interface) (found []Addr, _ error) {
	if of == nil || of.Index == loopbackIndex {
		found = append(found, &IPNet{IPv4(127, 0, 0, 1), CIDRMask(8, 32)}, &IPNet{IPv6loopback, CIDRMask(128, 128)})
	}
	if of == nil || of.Index == podIndex {
		name, err := os.Hostname()
		if err != nil {
			return nil, err
		}
		addresses, _ := goLookupIPFiles(name)
		for _, address := range addresses {
			bits := 128
			if address.IP.To4() != nil {
				bits = 32
			}
			found = append(found, &IPNet{address.IP, CIDRMask(bits, bits)})
		}
	}
	return found, nil
}

func interfaceMulticastAddrTable(*Interface) ([]Addr, error) { return nil, nil }
