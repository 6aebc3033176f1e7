package setup

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// bootNames has what a person means by the name of a file on the boot partition. Windows hides an
// ending and adds another, a browser counts downloads, and a file manager marks copies.
var bootNames = sync.OnceValue(func() map[string]*regexp.Regexp {
	return map[string]*regexp.Regexp{
		bootJoin:   regexp.MustCompile(`(?i)^relevo[-_ ]?join( .*)?(\.txt)*$`),
		bootConfig: regexp.MustCompile(`(?i)^relevo( .*)?\.ya?ml(\.txt)*$`),
	}
})

// bootFile returns the name under which the directory has the file that is meant by want; "" = it has
// none.
func bootFile(dir, want string) (name string, err error) {
	entries, err := os.ReadDir(dir)
	if os.IsNotExist(err) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var names []string
	for _, e := range entries {
		if bootNames()[want].MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	switch {
	case len(names) == 0:
		return "", nil
	case slices.Contains(names, want):
		return want, nil
	case len(names) > 1:
		return "", fmt.Errorf("%s: one of them can be %s: delete the others", strings.Join(names, ", "), want)
	}
	return names[0], nil
}

// strangers returns the files of a directory that seem to be meant for relevo, and are of no known kind.
func strangers(dir string) (names []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		name := strings.ToLower(e.Name())
		known := name == bootLog || bootNames()[bootJoin].MatchString(name) || bootNames()[bootConfig].MatchString(name)
		if strings.HasPrefix(name, "relevo") && e.Type().IsRegular() && !known {
			names = append(names, e.Name())
		}
	}
	return names
}
