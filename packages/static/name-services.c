// Limits a static program to the name services that are built into glibc. Otherwise, it would load the modules that
// /etc/nsswitch.conf names, such as those of systemd. These are made for the system's version of glibc.

#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "A portable binary needs glibc 2.34 or later at build time. Older versions cannot resolve names without modules."
#endif

__attribute__((constructor)) static void use_built_in_name_services(void) {
  __nss_configure_lookup("hosts", "files dns");
  __nss_configure_lookup("group", "files");
  __nss_configure_lookup("passwd", "files");
}
