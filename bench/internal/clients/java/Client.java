import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import software.amazon.awssdk.core.util.VersionInfo;
import software.amazon.awssdk.services.s3.S3AsyncClient;
import software.amazon.awssdk.services.s3.S3Client;
import software.amazon.awssdk.services.s3.model.Delete;
import software.amazon.awssdk.services.s3.model.ObjectIdentifier;
import software.amazon.awssdk.services.s3.model.S3Object;
import software.amazon.awssdk.transfer.s3.S3TransferManager;

/** The AWS SDK for Java 2: Client STEP ARGUMENTS. ../DESIGN.md says what the steps do. */
class Client {
  static final String BUCKET = System.getenv("BUCKET");
  static final S3Client S3 = S3Client.builder().forcePathStyle(true).build();

  public static void main(String[] args) throws Exception {
    switch (args[0]) {
      case "version" -> System.out.println(VersionInfo.SDK_VERSION);
      case "put" -> put(Path.of(args[1]), args[2]);
      case "list" -> names(args[1]).forEach(System.out::println);
      case "get" -> get(args[1], Path.of(args[2]));
      case "move" -> {
        copy(args[1], args[2]);
        delete(args[1]);
      }
      case "copy" -> copy(args[1], args[2]);
      case "delete" -> delete(args[1]);
      default -> throw new IllegalArgumentException(args[0]);
    }
    System.exit(0);
  }

  /** Uploads by the asynchronous client, the big file in parts. */
  static void put(Path folder, String prefix) {
    var client = S3AsyncClient.builder().forcePathStyle(true).multipartEnabled(true).build();
    var failed = S3TransferManager.builder().s3Client(client).build()
        .uploadDirectory(r -> r.source(folder).bucket(BUCKET).s3Prefix(prefix))
        .completionFuture().join().failedTransfers();
    if (!failed.isEmpty()) {
      throw new RuntimeException(failed.size() + " failed", failed.get(0).exception());
    }
  }

  static List<String> names(String prefix) {
    return S3.listObjectsV2Paginator(r -> r.bucket(BUCKET).prefix(prefix + "/")).contents().stream()
        .map(S3Object::key).map(key -> key.substring(prefix.length() + 1)).toList();
  }

  static void get(String prefix, Path folder) throws Exception {
    for (var name : names(prefix)) {
      Files.createDirectories(folder.resolve(name).getParent());
      S3.getObject(r -> r.bucket(BUCKET).key(prefix + "/" + name), folder.resolve(name));
    }
  }

  static void copy(String source, String target) {
    names(source).parallelStream().forEach(name -> S3.copyObject(r -> r.sourceBucket(BUCKET)
        .sourceKey(source + "/" + name).destinationBucket(BUCKET).destinationKey(target + "/" + name)));
  }

  static void delete(String prefix) {
    for (var page : S3.listObjectsV2Paginator(r -> r.bucket(BUCKET).prefix(prefix + "/"))) {
      var keys = page.contents().stream().map(o -> ObjectIdentifier.builder().key(o.key()).build()).toList();
      var answer = S3.deleteObjects(r -> r.bucket(BUCKET).delete(Delete.builder().objects(keys).build()));
      if (answer.hasErrors()) {
        throw new RuntimeException(answer.errors().toString());
      }
    }
  }
}
