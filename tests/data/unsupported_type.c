/* A Redis module with the name of Valkey's Bloom filter type, for the tests of types and commands that Balas lacks.
 *
 *     BF.LOAD key ...       stores the number of its arguments
 *     BACKUP key             returns OK
 */
#include <stddef.h>
#include <stdint.h>

typedef int (*Command)(void *context, void **argv, int argc);

struct TypeMethods {
    uint64_t version;
    void *(*load)(void *file, int encoding);
    void (*save)(void *file, void *value);
    void *rewrite, *memory_usage, *digest;
    void (*free)(void *value);
};

static int (*get_api)(const char *name, void *function);
static void *type;

static void *api(const char *name) {
    void *function = NULL;
    get_api(name, &function);
    return function;
}

#define CALL(result, name, parameters) ((result(*) parameters)api("RedisModule_" #name))

static void *load(void *file, int encoding) { return (void *)CALL(uint64_t, LoadUnsigned, (void *))(file); }

static void save(void *file, void *value) { CALL(void, SaveUnsigned, (void *, uint64_t))(file, (uintptr_t)value); }

static void release(void *value) {}

static int info(void *context, void **argv, int argc) {
    return CALL(int, ReplyWithSimpleString, (void *, const char *))(context, "OK");
}

static int create(void *context, void **argv, int argc) {
    const int read_and_write = 3;
    void *key = CALL(void *, OpenKey, (void *, void *, int))(context, argv[1], read_and_write);
    CALL(int, ModuleTypeSetValue, (void *, void *, void *))(key, type, (void *)(uintptr_t)argc);
    CALL(void, CloseKey, (void *))(key);
    CALL(int, ReplicateVerbatim, (void *))(context);
    return info(context, argv, argc);
}

static int add_command(void *context, const char *name, Command command, const char *flags) {
    return CALL(int, CreateCommand, (void *, const char *, Command, const char *, int, int, int))(
        context, name, command, flags, 1, 1, 1);
}

int RedisModule_OnLoad(void *context, void **argv, int argc) {
    struct TypeMethods methods = {.version = 1, .load = load, .save = save, .free = release};
    get_api = *(void **)context;
    CALL(void, SetModuleAttribs, (void *, const char *, int, int))(context, "bf", 1, 1);
    type = CALL(void *, CreateDataType, (void *, const char *, int, void *))(context, "bloomfltr", 0, &methods);
    return add_command(context, "BF.LOAD", create, "write") || add_command(context, "BACKUP", info, "readonly");
}
