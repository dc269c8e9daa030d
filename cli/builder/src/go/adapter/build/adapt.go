package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const stubsVariable = "EUSTON_GO_ALLOW_STUBS"

func allowsStub(p *pkg) bool {
	return slices.Contains(strings.Split(os.Getenv(stubsVariable), ","), p.ImportPath)
}

// These compile for wasip1, but then watch or lock no files, or do not notice that the server has closed a pooled connection.
var prefersLinux = regexp.MustCompile(`^github\.com/(fsnotify/fsnotify(/internal)?|gofrs/flock|go-sql-driver/mysql|(redis/go-redis|go-redis/redis)(/v\d+)?/internal/pool)$`)

// bbolt has its size limits in a file for each architecture. Those for 32 bits suit Wasm's memory.
var isBolt = regexp.MustCompile(`^(go\.etcd\.io|github\.com/(coreos|etcd-io))/bbolt(/internal/common)?$`).MatchString

// An adaptation chooses, for each package outside the standard library, its files for wasip1 or those for Linux.
// The project's own packages try Linux first, and others try it if they or their importers do not compile.
type adaptation struct {
	*toolchain
	adapter   string
	choices   map[string]*choice
	hasDriver bool
}

type choice struct {
	cgo cgoUse
	// The files that only one of the two systems selects.
	differing []sourceFile
	// Set while the package has its files for Linux.
	undo func()
	// The error of the first attempt.
	failure string
	// A function that always fails, because of which the package is trying its files for other systems.
	avoided string
	// An importer uses a name that only the files for Linux declare.
	isNeeded bool
}

// adaptPackages changes the overlay until every package compiles.
func adaptPackages(t *toolchain, adapter, entry string) error {
	a := adaptation{toolchain: t, adapter: adapter, choices: map[string]*choice{}}
	for compile := false; ; {
		all, err := t.list(entry, compile)
		if err != nil {
			return err
		}
		if found, err := a.replaceDrivers(all); err != nil {
			return err
		} else if found {
			// The imports of the originals are no longer in the program.
			compile = false
			continue
		}
		if found, err := a.supplyMissingNames(all); err != nil {
			return err
		} else if found {
			compile = false
			continue
		}
		var changed bool
		var failures []error
		for _, p := range all {
			var err error
			if c := a.choices[p.ImportPath]; c == nil && !p.Standard {
				changed, err = true, a.prepare(p)
			} else if p.Error != nil && compile {
				changed, err = true, a.retry(p, c)
			} else if compile && c != nil && p.isOwn() && a.avoidFailingCall(c) {
				changed = true
			}
			if err != nil && p.DepOnly {
				err = fmt.Errorf("%w\n  imported through %s", err, importChain(all, p.ImportPath))
			}
			failures = append(failures, err)
		}
		if err := errors.Join(failures...); err != nil {
			return err
		} else if compile && !changed {
			a.reportAvoidedCalls(all)
			return nil
		}
		// A change may bring further imports, which are prepared before the next compilation.
		compile = !changed
	}
}

func (a *adaptation) prepare(p *pkg) error {
	c := new(choice)
	a.choices[p.ImportPath] = c
	if p.ImportPath == unixPath && p.Dir != "" {
		dir, err := a.replace(p, "unix")
		if err != nil {
			return err
		}
		return a.linux.deriveUnix(a.files, dir)
	}
	if len(p.IgnoredGoFiles) == 0 && !p.isOwn() {
		return nil
	}
	sources, err := readSources(a.files, p)
	if err != nil {
		return err
	}
	c.cgo = classifyCgo(sources, a.flags.tags())
	if c.cgo >= stubWithoutCgo && !allowsStub(p) {
		if c.cgo == requiredCgo {
			return needsCgo(p)
		}
		return fmt.Errorf("%w\n  if the service never calls it, set %s=%s", needsCgo(p), stubsVariable, p.ImportPath)
	}
	if p.ImportPath == dnsPath {
		c.differing = withoutControlMessages(sources)
		return a.useLinuxFiles(p, c)
	}
	// No file matches this architecture, so it selects neither assembly nor stubs for browsers.
	arch := "generic"
	if isBolt(p.ImportPath) {
		arch = "386"
	}
	for _, file := range sources {
		forLinux := file.isForLinux(arch, false, a.flags.tags())
		if forLinux != file.selected {
			c.differing = append(c.differing, file)
		}
		// Other programs must not import the host's database interface, which needs a capability.
		if p.isOwn() && !a.hasDriver && (forLinux || file.selected) && file.hasString(isDriverName) {
			a.hasDriver = true
			if err := addDriver(a.toolchain, a.adapter); err != nil {
				return err
			}
		}
	}
	if p.isOwn() && !slices.ContainsFunc(c.differing, namesWasm) || prefersLinux.MatchString(p.ImportPath) || isBolt(p.ImportPath) {
		return a.useLinuxFiles(p, c)
	}
	return nil
}

// This package's UDP servers need control messages, which choose a reply's source among a host's addresses. A pod has one address.
const dnsPath = "github.com/miekg/dns"

// withoutControlMessages returns the file of that package that uses them, and its alternative.
func withoutControlMessages(sources []sourceFile) []sourceFile {
	pair := slices.DeleteFunc(sources, func(file sourceFile) bool {
		return !slices.Contains([]string{"udp.go", "udp_no_control.go", "udp_windows.go"}, file.name)
	})
	if len(pair) != 2 || pair[0].selected == pair[1].selected {
		return nil
	}
	return pair
}

func isDriverName(text string) bool { return text == "euston" }

func namesWasm(file sourceFile) bool {
	conditions := file.name + constraintLine.FindString(file.text)
	return file.selected && (strings.Contains(conditions, "wasip1") || strings.Contains(conditions, "wasm"))
}

func needsCgo(p *pkg) error {
	return fmt.Errorf("package %s needs cgo, which Wasm does not have; use a package in pure Go", p.ImportPath)
}

// replace gives a package the files of directories in _overlay in place of its own. It returns their place.
func (a *adaptation) replace(p *pkg, overlays ...string) (string, error) {
	dir, err := a.editableDir(p)
	if err != nil {
		return "", err
	}
	for _, name := range p.GoFiles {
		a.files.remove(filepath.Join(dir, name))
	}
	for _, name := range overlays {
		if err := a.files.addTree(filepath.Join(a.adapter, "_overlay", name), dir); err != nil {
			return "", err
		}
	}
	return dir, nil
}

var missingName = regexp.MustCompile(`(?:undefined: \w+\.|has no field or method |unknown field )([A-Z]\w*)`)

// supplyMissingNames reports whether it has given a package its files for Linux, because they declare what an importer lacks.
func (a *adaptation) supplyMissingNames(all []*pkg) (found bool, _ error) {
	for _, importer := range all {
		if importer.Error == nil {
			continue
		}
		for _, name := range missingName.FindAllStringSubmatch(importer.Error.Err, -1) {
			declaration := regexp.MustCompile(`(?m)^(func (\([^)]*\) )?|type |var |const |\t)` + name[1] + `\b`)
			declares := func(file sourceFile) bool { return !file.selected && declaration.MatchString(file.text) }
			for _, p := range all {
				c := a.choices[p.ImportPath]
				if c == nil || c.undo != nil || c.failure != "" || c.isNeeded {
					continue
				}
				if slices.Contains(importer.Imports, p.ImportPath) && slices.ContainsFunc(c.differing, declares) {
					found, c.isNeeded, c.avoided = true, true, ""
					if err := a.useLinuxFiles(p, c); err != nil {
						return false, err
					}
				}
			}
		}
	}
	return found, nil
}

// retry gives a package that does not compile its other files, or fails.
func (a *adaptation) retry(p *pkg, c *choice) error {
	message := a.readable(p.Error.Err)
	switch {
	case p.Dir == "" || c == nil:
		return errors.New(message)
	case c.avoided != "":
		c.avoided, c.failure = "", message
		return a.useLinuxFiles(p, c)
	case c.failure == "" && c.undo != nil:
		c.undo()
		c.failure, c.undo = message, nil
		fmt.Fprintf(os.Stderr, "warning: package %s gets its files for other systems, because those for Linux do not compile:\n  %s\n", p.ImportPath, message)
		return nil
	case c.failure == "" && len(c.differing) > 0:
		c.failure = message
		return a.useLinuxFiles(p, c)
	case c.cgo != noCgo && !p.isOwn():
		return needsCgo(p)
	}
	return fmt.Errorf("package %s does not compile for Wasm:\n  %s", p.ImportPath, message)
}

var systemName = regexp.MustCompile(`\b(syscall|unix)\.[A-Z]\w*`)

// avoidFailingCall reports whether it has given a package its files for other systems, which need no such call.
func (a *adaptation) avoidFailingCall(c *choice) bool {
	if c.undo == nil || c.failure != "" || c.isNeeded || !slices.ContainsFunc(c.differing, func(file sourceFile) bool { return file.selected }) {
		return false
	}
	for _, file := range c.differing {
		for _, name := range systemName.FindAllString(file.text, -1) {
			if !file.selected && a.linux.failing[name] {
				c.undo()
				c.avoided, c.undo = name, nil
				return true
			}
		}
	}
	return false
}

func (a *adaptation) reportAvoidedCalls(all []*pkg) {
	for _, p := range all {
		if c := a.choices[p.ImportPath]; c != nil && c.avoided != "" {
			fmt.Fprintf(os.Stderr, "warning: package %s gets its files for other systems, because those for Linux use %s, which a pod does not have\n", p.ImportPath, c.avoided)
		}
	}
}

// readable indents a compiler's messages, and restores the names of copied files.
func (a *adaptation) readable(message string) string {
	copies := regexp.QuoteMeta(filepath.Join(filepath.Base(a.files.work), filepath.Base(a.files.copies())))
	message = regexp.MustCompile(`^# .*\n|\S*`+copies).ReplaceAllString(message, "")
	return strings.NewReplacer(enabledSuffix, ".go", "\n", "\n  ").Replace(strings.TrimSpace(message))
}

func (a *adaptation) useLinuxFiles(p *pkg, c *choice) error {
	if len(c.differing) == 0 {
		return nil
	}
	dir, err := a.editableDir(p)
	if err != nil {
		return err
	}
	before := map[string]string{}
	for _, file := range c.differing {
		path := filepath.Join(dir, file.name)
		if file.selected {
			before[path] = a.files.actual(path)
			a.files.remove(path)
			continue
		}
		before[enabledPath(path)] = ""
		if err := enableFile(a.files, path); err != nil {
			return err
		}
	}
	c.undo = func() { maps.Copy(a.files.Replace, before) }
	return nil
}
