package poll

import "syscall"

// prepareStreamRead waits first if the last read drained the socket, which saves a host call per message.
func (fd *FD) prepareStreamRead() error {
	if err := fd.pd.prepareRead(fd.isFile); err != nil || !syscall.EustonDrained(fd.Sysfd) {
		return err
	}
	// Data may have been there from the start, so the read is still tried after the deadline.
	if err := fd.pd.waitRead(fd.isFile); err != ErrDeadlineExceeded {
		return err
	}
	return nil
}
