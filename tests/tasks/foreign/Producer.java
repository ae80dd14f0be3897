// Prints task messages with Jackson and its Joda module, or with Gson:
//     java -Dfile.encoding=UTF-8 -cp JARS Producer.java jackson > jackson.jsonl
//     java -Dfile.encoding=UTF-8 -cp JARS Producer.java gson > gson.jsonl
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.datatype.joda.JodaModule;
import com.google.gson.GsonBuilder;
import java.math.BigDecimal;
import java.time.*;
import java.util.*;

public class Producer {
    public enum Color { RED }
    public record Message(String task, List<Object> args, Map<String, Object> kwargs) {}
    public record Order(BigDecimal price, List<String> tags, Map<String, String> labels,
                        Map<Integer, Double> counts) {}

    static Message call(String task, Object... args) {
        return new Message(task, List.of(args), null);
    }

    public static void main(String[] words) throws Exception {
        boolean isGson = words[0].equals("gson");
        byte[] photo = {-5, -1, 0, 1};
        var at = OffsetDateTime.of(2030, 1, 31, 7, 30, 0, 123_000_000, ZoneOffset.UTC);
        var day = new org.joda.time.LocalDate(2030, 1, 31);
        var order = new Order(new BigDecimal("19.90"), null, null, Map.of(7, 2.0));
        var wrapped = Base64.getMimeEncoder(4, "\r\n".getBytes()).encodeToString(photo);
        for (var message : List.of(
                new Message("ping", null, null),
                call("mail", "Zoë <😀>\u2028"),
                new Message("order", null, Map.of("order", order)),
                call("count", 1e21),
                call("remind", at.toString(), Duration.ofSeconds(-90).toString(),
                     isGson ? day.toString() : day),
                call("upload", photo, wrapped, new byte[0]),
                call("paint", Color.RED))) {
            System.out.println(isGson ? new GsonBuilder().serializeNulls().create().toJson(message)
                : new ObjectMapper().registerModule(new JodaModule()).writeValueAsString(message));
        }
    }
}
