/*
 * xlocale.h: glibc 2.26 merged this header into locale.h. The headers of a server that was built against an older one,
 * as conda-forge's are, still include it. This folder is searched last.
 */
#include <locale.h>
