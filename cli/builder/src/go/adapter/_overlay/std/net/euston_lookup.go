// The host resolves addresses. Go's own DNS client runs for other records, and where the program names a server.

package net

import (
	"context"
	"errors"
	"internal/poll"
	"os"
	"syscall"
)

var errNoNameServer = errors.New("a volume hides /etc/resolv.conf, so only addresses can be resolved; set Resolver.Dial for other records")

// A pod's further lookups of external names would fail.
var hostLookups = make(chan struct{}, 16)

func (r *Resolver) hasOwnDial() bool { return r != nil && r.Dial != nil }

func (r *Resolver) hasNameServer() bool {
	if r.hasOwnDial() {
		return true
	}
	_, err := os.Stat("/etc/resolv.conf")
	return err == nil
}

func hostLookupHost(ctx context.Context, name string) (addresses []string, _ error) {
	found, err := hostLookupIP(ctx, "ip", name)
	for _, address := range found {
		addresses = append(addresses, address.String())
	}
	return addresses, err
}

func hostLookupIP(ctx context.Context, network, name string) (found []IPAddr, err error) {
	if found, _ = goLookupIPFiles(name); len(found) > 0 {
		return found, nil
	}
	if isDomainName(name) {
		found, err = queryHost(ctx, ipVersion(network), name)
	}
	if err == syscall.ENOENT || err == syscall.EINVAL || err == nil && len(found) == 0 {
		err = errNoSuchHost
	}
	if err != nil {
		return nil, newDNSError(err, name, "")
	}
	return found, nil
}

func queryHost(ctx context.Context, version byte, name string) (found []IPAddr, _ error) {
	if err := ctx.Err(); err != nil {
		return nil, mapErr(err)
	}
	select {
	case hostLookups <- struct{}{}:
		defer func() { <-hostLookups }()
	case <-ctx.Done():
		return nil, mapErr(ctx.Err())
	}
	descriptor, err := syscall.EustonStartLookup(name)
	if err != nil {
		return nil, err
	}
	fd := &poll.FD{Sysfd: descriptor}
	defer fd.Close()
	if err := fd.Init("lookup", true); err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { fd.SetDeadline(aLongTimeAgo) })()
	interrupted := fd.RawRead(func(uintptr) bool {
		for {
			var ip IP
			if ip, err = syscall.EustonNextAddress(descriptor); ip == nil {
				return err != syscall.EAGAIN
			}
			if version == 0 || (version == '4') == (len(ip) == IPv4len) {
				found = append(found, IPAddr{IP: ip})
			}
		}
	})
	if interrupted != nil {
		return nil, mapErr(ctx.Err())
	}
	return found, err
}
