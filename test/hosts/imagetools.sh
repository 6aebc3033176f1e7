# Makes the layers of the lab's images, as NAME.tar in the working directory. $1 has the programs of conda-forge,
# $2 is busybox. Git, bash and the libraries are this machine's.
conda=$1 busybox=$2
umask 022

# begin NAME [USER ID HOME] begins an image with busybox.
begin() {
	root=$PWD/$1
	mkdir -p "$root/bin" "$root/usr/bin" "$root/etc"
	mkdir -m 1777 "$root/tmp"
	cp "$busybox" "$root/bin/busybox"
	for applet in $("$busybox" --list); do
		[ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"
	done
	ln -s /bin/busybox "$root/usr/bin/env"
	echo root:x:0:0::/root:/bin/sh >"$root/etc/passwd"
	echo root:x:0: >"$root/etc/group"
	if [ $# -gt 1 ]; then
		echo "$2:x:$3:$3::$4:/bin/sh" >>"$root/etc/passwd"
		echo "$2:x:$3:" >>"$root/etc/group"
	fi
}

# program FROM TO adds a program with its libraries. Some need the dynamic linker although ldd calls them static.
program() {
	install -D "$1" "$root$2"
	for library in /lib64/ld-linux-x86-64.so.2 $(ldd "$1" | grep -o '/[^ ]*'); do
		install -D "$library" "$root$library"
	done
}

# script PATH LINE adds a shell script.
script() {
	printf '#!/bin/sh\nset -e\n%s\n' "$2" | install -D /dev/stdin "$root$1"
}

end() {
	tar -C "$root" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf "$root.tar" .
	rm -r "$root"
}
