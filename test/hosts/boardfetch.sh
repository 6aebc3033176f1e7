# boardfetch.sh unpacks Debian for the emulated boards. It runs no ARM code, so it needs no binfmt_misc,
# which the whole machine would share. Arguments: an empty folder, the mirror, the suite, the architectures with the
# system's first, the kernels as FLAVOUR:ARCHITECTURE, more packages.
# It leaves root/ with the system, and kernels/FLAVOUR for each kernel.
set -e
cd "$1"
arch=${4%% *}
mkdir -p apt/lists/partial apt/archives/partial
: >apt/status
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $2 $3 main" >apt/sources.list
# This apt shares the proxy with the machine's own, but no state and no hooks.
cat >apt/conf <<EOF
Dir::State "$1/apt";
Dir::State::status "$1/apt/status";
Dir::Cache "$1/apt";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Etc::sourcelist "$1/apt/sources.list";
Dir::Etc::sourceparts "-";
#clear APT::Update;
#clear APT::Architectures;
#clear Acquire::IndexTargets::deb::DEP-11;
APT::Architecture "$arch";
APT::Architectures { $(printf '"%s"; ' $4)};
APT::Sandbox::User "root";
Acquire::Languages "none";
EOF
apt-get -c apt/conf update -q --error-on=any

apt-get -c apt/conf install -y -q --download-only --no-install-recommends "?and(?essential,?architecture($arch))" \
	adduser apt avahi-daemon busybox-static dbus iproute2 mount systemd systemd-sysv $6
mkdir -p kernels root/usr/bin root/usr/sbin root/usr/lib root/var/lib/dpkg/info
printf '%s\n' $4 >root/var/lib/dpkg/arch
ln -s usr/bin usr/sbin usr/lib root/
for deb in apt/archives/*.deb; do
	dpkg-deb --field "$deb" >control
	name=$(sed -n 's/^Package: //p' control)
	if grep -q '^Multi-Arch: same' control; then name=$name:$arch; fi
	dpkg-deb --fsys-tarfile "$deb" | tar -xv --keep-directory-symlink -C root >files
	sed 's|^\./$|/.|; s|^\./|/|; s|/$||' files >"root/var/lib/dpkg/info/$name.list"
	{ cat control; printf 'Status: install ok installed\n\n'; } >>root/var/lib/dpkg/status
done
rm -rf root/usr/share/doc/* root/usr/share/locale/* root/usr/share/man/*

for kernel in $5; do
	flavour=kernels/${kernel%:*}
	package=$(apt-cache -c apt/conf depends "linux-image-$kernel" | sed -n 's/^ *Depends: //p')
	apt-get -c apt/conf download -q "$package"
	dpkg-deb -x linux-image-*.deb "$flavour"
	rm linux-image-*.deb
	[ -e "$flavour/lib" ] || ln -s usr/lib "$flavour/lib"
	depmod -b "$flavour" "$(ls "$flavour/lib/modules")"
done
rm -rf apt control files
