/** A program with three threads that wait for a lock. */
public class Stuck {
    static synchronized void waitForLock() {}

    public static synchronized void main(String[] arguments) throws InterruptedException {
        for (int i = 0; i < 3; i++) {
            new Thread(Stuck::waitForLock).start();
        }
        System.out.println("ready");
        Thread.sleep(3_600_000);
    }
}
